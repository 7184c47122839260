"""A program that imports this asks its member for the frameworks' SQL functions, without loading the frameworks."""

from dbaccessor.dqlite import udf_loader

udf_loader.want("django")
udf_loader.want("sqlalchemy")
