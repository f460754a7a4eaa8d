"""A minimal browser that submits the sign-in forms of an identity provider. It runs no scripts."""

import html.parser
import ssl
import urllib.error
import urllib.parse
import urllib.request

STEPS_MAX = 20


class SignInError(Exception):
    """The provider answered with an error, or kept asking."""


class FirstForm(html.parser.HTMLParser):
    """The target and the fields of the first form on a page. `action` is None if there is none."""

    def __init__(self, page):
        super().__init__()
        self.action = None
        self.fields = {}
        self._is_open = False
        self._has_button = False
        self.feed(page)

    def handle_starttag(self, tag, attributes):
        attributes = dict(attributes)
        if tag == "form" and self.action is None:
            self.action = attributes.get("action") or ""
            self._is_open = True
        if not self._is_open or tag not in ("input", "button") or not attributes.get("name"):
            return
        # A browser sends only the button that was pressed. The first one is the default.
        if tag == "button" or attributes.get("type") == "submit":
            if self._has_button:
                return
            self._has_button = True
        self.fields[attributes["name"]] = attributes.get("value") or ""

    def handle_endtag(self, tag):
        if tag == "form":
            self._is_open = False


class KeepRedirects(urllib.request.HTTPRedirectHandler):
    def redirect_request(self, *_):
        return None


class FormBrowser:
    """Keeps cookies in `cookies`, and trusts the CAs in the files."""

    def __init__(self, *ca_files):
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        for ca_file in ca_files:
            context.load_verify_locations(ca_file)
        cookies = urllib.request.HTTPCookieProcessor()
        self.cookies = cookies.cookiejar
        self._opener = urllib.request.build_opener(urllib.request.HTTPSHandler(context=context), cookies, KeepRedirects)

    def request(self, url, form=None, headers=None):
        """Returns the status, the headers and the body of the response. It follows no redirect."""
        body = None if form is None else urllib.parse.urlencode(form).encode()
        request = urllib.request.Request(url, body, {"Accept": "text/html"} | (headers or {}))
        try:
            response = self._opener.open(request, timeout=60)
        except urllib.error.HTTPError as error:
            response = error
        with response:
            return response.status, response.headers, response.read().decode()

    def complete(self, url, answers):
        """Follows redirects and submits forms, with the `answers` for the fields that have those names.

        Returns the URL of the first redirect to another server, or None at a page without a form.
        """
        provider = urllib.parse.urlsplit(url).netloc
        form = None
        for _ in range(STEPS_MAX):
            status, headers, page = self.request(url, form)
            if status >= 400:
                raise SignInError(f"status {status} at {url}: {page[-1000:]}")

            if "Location" in headers:
                url = urllib.parse.urljoin(url, headers["Location"])
                form = None
                if urllib.parse.urlsplit(url).netloc != provider:
                    return url
                continue

            found = FirstForm(page)
            if found.action is None:
                return None
            url = urllib.parse.urljoin(url, found.action)
            form = {name: answers.get(name, value) for name, value in found.fields.items()}
        raise SignInError(f"the provider still shows a form after {STEPS_MAX} steps, at {url}")
