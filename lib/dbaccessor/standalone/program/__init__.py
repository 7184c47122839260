"""The code that runs in the application: it starts the member process, supervises it, and detaches at exit."""
