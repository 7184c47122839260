"""HTTP requests to a server that may be down or still starting."""

import urllib.error
import urllib.request


def try_request(url, timeout_seconds, method="GET"):
    """Return the body of a successful response, or None."""
    try:
        with urllib.request.urlopen(urllib.request.Request(url, method=method), timeout=timeout_seconds) as response:
            return response.read()
    except urllib.error.HTTPError as error:
        error.close()  # It holds the response. From Python 3.14 on, leaving it open causes a ResourceWarning.
        return None
    except OSError:
        return None
