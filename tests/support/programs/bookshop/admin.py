"""The models in the admin, with an inline, an editable list and an action."""

from django.contrib import admin

from programs.bookshop import models


class ChapterInline(admin.TabularInline):
    model = models.Chapter


@admin.register(models.Book)
class BookAdmin(admin.ModelAdmin):
    inlines = (ChapterInline,)
    list_display = ("title", "author", "price")
    list_editable = ("price",)
    search_fields = ("title",)
    date_hierarchy = "published"
    actions = ("withdraw",)

    @admin.action
    def withdraw(self, request, queryset):
        queryset.update(is_in_print=False)


admin.site.register([models.Author, models.Genre])
