"""Jobs that run concurrently on a controller without the charm are isolated from each other."""

import pytest


@pytest.mark.needs("root")
def test_a_job_cannot_read_the_files_of_another(single):
    program = """
        @job(schema="CREATE TABLE home (path)")
        def keeper(run):
            with open("draft", "w") as file:
                file.write("private")
            run.db.execute("INSERT INTO home VALUES (?)", (os.getcwd(),))
            time.sleep(600)

        @job(settings={"home": None})
        def reader(run):
            with open(run.settings["home"] + "/draft") as file:
                sys.exit(file.read())
    """
    single.install("neighbours", "1", program)
    single.wait(lambda: single.rows("job-keeper", "SELECT path FROM home"), "the first job runs")

    single.ask("job-config", "reader", f"home={single.rows('job-keeper', 'SELECT path FROM home')[-1][0]}")

    assert single.until("reader", "last-error")["last-error"].startswith("PermissionError")
