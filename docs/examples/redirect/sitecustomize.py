"""sitecustomize.py: redirects the file in each of a service's processes.

Add this module's directory to PYTHONPATH. Python imports the module whenever it
starts, so set the variable only for that service, and never for uWSGI.
"""

try:
    import dbaccessor.sqlite3

    dbaccessor.sqlite3.redirect("/srv/wiki/wiki.db", directory="/srv/wiki/data", address="127.0.0.1")
except Exception as error:
    # Python would only print any other exception, and then run the program.
    raise SystemExit(f"cannot redirect the database: {error}") from error
