"""The place of `CONTENT_TYPE` in the manual of 0.2.0."""

from dbaccessor.member.reporting.metrics import CONTENT_TYPE

__all__ = ["CONTENT_TYPE"]
