"""A program that imports this asks its member for the frameworks' SQL functions, without loading the frameworks."""

from dbaccessor.dqlite import sqlfunctions

sqlfunctions.want("django")
sqlfunctions.want("sqlalchemy")
