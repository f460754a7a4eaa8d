"""A client for the API of the world's Prometheus. prometheus_operator.py runs and configures the server."""

import json
import urllib.error
import urllib.parse
import urllib.request

from .layout import BRIDGE_ADDRESS
from .waiting import Failure

ADDRESS = f"{BRIDGE_ADDRESS}:9090"


class Prometheus:
    def get(self, endpoint, **parameters):
        """Returns the `data` of /api/v1/ENDPOINT. Raises a Failure if Prometheus rejects the request."""
        url = f"http://{ADDRESS}/api/v1/{endpoint}?{urllib.parse.urlencode(parameters, doseq=True)}"
        try:
            with urllib.request.urlopen(url, timeout=60) as response:
                return json.load(response)["data"]
        except urllib.error.HTTPError as error:
            raise Failure(f"Prometheus rejected {endpoint} {parameters}: {error.read().decode()}") from None

    def query(self, expression, at=None):
        """Evaluates an expression now, or at a Unix time."""
        parameters = {} if at is None else {"time": at}
        return self.get("query", query=expression, **parameters)["result"]

    def query_range(self, expression, start, end, step):
        return self.get("query_range", query=expression, start=start, end=end, step=step)["result"]

    def alerts(self):
        """The alerts that are pending or firing."""
        return self.get("alerts")["alerts"]
