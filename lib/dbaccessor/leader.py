"""Keeps the first documented import path of OutsideConnector working. New programs import it from `dbaccessor`."""

from dbaccessor.client.connectors import OutsideConnector as OutsideConnector
