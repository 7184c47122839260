"""The requests of docs/examples/shop, and Django's admin. The site listens on loopback only."""

import datetime

from django.contrib import admin, auth
from django.contrib.auth.models import User
from django.http import HttpResponse, JsonResponse
from django.shortcuts import redirect
from django.urls import path

from orders.models import Order

admin.site.register(Order, date_hierarchy="placed")


def place(request, reference):
    Order.objects.create(reference=reference)
    return HttpResponse(status=204)


def list_orders(request):
    orders = Order.objects.filter(placed__date__gt=datetime.date(2000, 1, 1))
    return JsonResponse(list(orders.values_list("reference", flat=True)), safe=False)


def enter_admin(request):
    user, _ = User.objects.get_or_create(username="admin", is_staff=True, is_superuser=True)
    auth.login(request, user)
    return redirect("admin:orders_order_changelist")


urlpatterns = [
    path("orders", list_orders),
    path("orders/<reference>", place),
    path("enter-admin", enter_admin),
    path("admin/", admin.site.urls),
]
