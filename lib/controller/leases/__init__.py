"""Leases, which determine what each controller is responsible for."""

from controller.leases.fence import FencedDatabase
from controller.leases.lease import Denied, Fenced, InvalidLease, Key, LeaseError, Lost, Token
from controller.leases.manager import Manager
from controller.leases.responsible import Responsibility
from controller.leases.singular import Singular, is_responsible, responsibility, singular

__all__ = [
    "Denied",
    "Fenced",
    "FencedDatabase",
    "InvalidLease",
    "Key",
    "LeaseError",
    "Lost",
    "Manager",
    "Responsibility",
    "Singular",
    "Token",
    "is_responsible",
    "responsibility",
    "singular",
]
