"""The corpus: hostile documents, and the places in an event where they go.

To cover a new kind of document, add it to `documents`. A house rule keeps `METADATA_KEYS` equal to the
table of reserved keys.
"""

import base64
import uuid
from dataclasses import dataclass, field

# `serde_json::Value` parses a string under this key again, with a fresh limit on the depth.
RAW_VALUE = b"$serde_json::private::RawValue"
ESCAPED_RAW_VALUE = rb"\u0024serde_json::private::\u0052awValue"

# The stack of a debug build overflows between 200 and 300 nested strings. The size grows with the square.
NESTED_STRINGS = 320

# The keys in the metadata of an event to which any part of Annals gives a meaning.
METADATA_KEYS = """
    $c $causationId $causedBy $computedLink $contentOmitted $correctedGeneration $correctedPartition $correctedThrough
    $correlationId $deadLetter $deleted $due $ifRevision $o $origin $p $propertiesError $s $schema.format
    $schema.id $schema.name $tags $through $throughInSource $v $via
""".split()

# The keys that occur only in responses. An append with one of them is rejected.
RESPONSE_KEYS = """
    $contentOmitted $propertiesError
""".split()

STREAM_METADATA_KEYS = ["$acl", "$maxAge", "$maxCount", "$tb", "owner"]
STREAM_METADATA_BYTES_MAX = 32 * 1024

CATEGORY = "hostile"
INDEX = f"$ce-{CATEGORY}"
TYPE = "Hostile"
TAG = "corpus"

# The stream that has the links, the one that has the snapshots, and the prefix of those that have metadata.
LINKS = "other-links"
ENTITY = "other-entity"
CONFIGURED = "other-configured-"


@dataclass(frozen=True)
class Document:
    name: str
    text: bytes = field(repr=False)
    is_json: bool = True
    """False if the grammar of JSON does not allow it."""


@dataclass
class Event:
    name: str
    stream: str
    data: bytes = field(default=b"{}", repr=False)
    metadata: bytes = field(default=b"", repr=False)
    type: str = TYPE
    may_be_rejected: bool = False
    """True where the server validates the content. Everywhere else content is opaque."""
    is_json: bool = True
    id: uuid.UUID = field(default_factory=uuid.uuid4)
    position: int | None = None

    @property
    def needs_import(self):
        """True for valid metadata of a stream that is too large for an append."""
        return self.name.endswith("under owner of stream metadata") and len(self.data) > STREAM_METADATA_BYTES_MAX

    def is_in(self, text):
        """Returns whether the JSON form of an event has the data and the metadata of this one."""
        return has_content(text, b"data", self.data) and has_content(text, b"metadata", self.metadata)


def has_content(text, field, content):
    """Returns whether the JSON form of an event has these bytes in a field, as JSON or as base64."""
    if not content:
        return True
    forms = [b'"%sBase64":"%s"' % (field, base64.b64encode(content))]
    forms += [b'"%s":%s%s' % (field, content, end) for end in (b",", b"}")]
    return any(form in text for form in forms)


def nested_strings(count, key=RAW_VALUE):
    """Returns JSON within a string within JSON, and so on. No level alone exceeds the depth limit of serde_json."""
    text = b"1"
    for _ in range(count):
        # With the short escapes, the size would double at each level.
        escaped = text.replace(b"\\", rb"\u005c").replace(b'"', rb"\u0022")
        text = b"[" * 120 + b'{"%s":"%s"}' % (key, escaped) + b"]" * 120
    return text


def documents():
    """Returns the documents that are small enough to go everywhere."""
    return [
        Document("raw-value", b'{"%s":"1"}' % RAW_VALUE),
        Document("raw-value-escaped", b'{"%s":"1"}' % ESCAPED_RAW_VALUE),
        Document("raw-value-invalid", b'{"%s":"{","and":1}' % RAW_VALUE),
        Document("raw-value-lines", b'{\n"%s":"1"\n}' % RAW_VALUE),
        # Whoever parses the string again gets a valid value for most reserved keys: the name of a stream.
        Document("raw-value-name", rb'{"%s":"\"other-erased\""}' % RAW_VALUE),
        Document("private-number", b'{"$serde_json::private::Number":"1"}'),
        Document("arrays-100", b"[" * 100 + b"]" * 100),
        Document("deep-arrays", b"[" * 30_000 + b"]" * 30_000),
        Document("deep-objects", b'{"a":' * 5_000 + b"1" + b"}" * 5_000),
        Document("wide-array", b"[" + b",".join([b'"a"'] * 2_000) + b"]"),
        Document("surrogate", rb'"\ud800"'),
        Document("surrogate-key", rb'{"\udc00":["\ud800x"]}'),
        Document("nul", rb'"a\u0000b"'),
        Document("markup", rb'"</script><img src=x onerror=alert(1)>\u001b[2J"'),
        Document("huge-exponent", b"1e999999999"),
        Document("huge-integer", b"9" * 5_000),
        Document("duplicate-keys", b'{"a":1,"a":[2],"\\u0061":{}}'),
        Document("prototype", b'{"__proto__":{"polluted":1},"constructor":{"prototype":{"polluted":1}},"toString":1}'),
        Document("invalid-utf8", b'"\xff\xc0\x80"', is_json=False),
        Document("truncated", b'{"a":[1,"b', is_json=False),
        Document("unclosed-arrays", b"[" * 30_000, is_json=False),
        Document("nan", b"NaN", is_json=False),
    ]


def under(key, text):
    return b'{"%s":%s}' % (key.encode(), text)


def in_events(document, keys):
    """Places a document as data, as metadata, and under each key. Every document has a stream of its own."""
    stream = f"{CATEGORY}-{document.name}"
    text = document.text
    yield Event(f"{document.name} as data", stream, data=text, is_json=document.is_json)
    yield Event(f"{document.name} as metadata", stream, metadata=text, is_json=document.is_json)
    for key in keys:
        name = f"{document.name} under {key}"
        is_checked = key in ["$tags", *RESPONSE_KEYS]
        yield Event(name, stream, metadata=under(key, text), may_be_rejected=is_checked, is_json=document.is_json)


def in_special_events(document, number):
    """Places a document in links, in snapshots and in the metadata of streams, all of which the server reads."""
    text = document.text

    def event(place, stream, event_type, data, metadata=b""):
        name = f"{document.name} {place}"
        return Event(name, stream, data, metadata, event_type, may_be_rejected=True, is_json=document.is_json)

    yield event("as a link", LINKS, "$>", text)
    for key in ["$o", "$via"]:
        yield event(f"under {key} of a link", LINKS, "$>", f"0@{ENTITY}".encode(), under(key, text))

    # Each document is the latest snapshot of one version of the entity.
    snapshots = f"$snapshot-other.v{number}@{ENTITY}"
    yield event("under $through of a snapshot", snapshots, "Snapshot", b"{}", under("$through", text))
    yield event("as a snapshot", snapshots, "Snapshot", text, b'{"$through":0}')

    yield event("as stream metadata", f"$${CONFIGURED}{document.name}", "$metadata", text)
    for key in STREAM_METADATA_KEYS:
        stream = f"$${CONFIGURED}{document.name}-{key}"
        yield event(f"under {key} of stream metadata", stream, "$metadata", under(key, text))


def overflow(count=NESTED_STRINGS):
    """Returns the document that overflows the stack of whoever parses its strings."""
    return Document("overflow", nested_strings(count))


def events(count=NESTED_STRINGS):
    """Returns the whole corpus. The last event is the sentinel, a healthy one that every reader must reach."""
    corpus = [Event("the entity", ENTITY)]
    for number, document in enumerate(documents(), 1):
        corpus += in_events(document, METADATA_KEYS)
        corpus += in_special_events(document, number)

    # These have more than a megabyte, and every component reads every copy. A parser of the whole metadata meets
    # them under any key, so they go only under the keys that a background job or an import looks for.
    large = overflow(count)
    corpus += in_events(large, ["$propertiesError", "$correlationId", "$tags"])
    name = "overflow under owner of stream metadata"
    corpus.append(Event(name, f"$${CONFIGURED}overflow", under("owner", large.text), type="$metadata"))
    # Whoever prints one event on each line has to rewrite JSON with a line break.
    lines = b"[\n" + nested_strings(count, ESCAPED_RAW_VALUE) + b"]"
    corpus.append(Event("overflow-escaped as data", f"{CATEGORY}-overflow-escaped", data=lines))

    tags = b'"$tags":["%s"]' % TAG.encode()
    for document in documents():
        if document.is_json:
            metadata = b'{"other":%s,%s}' % (document.text, tags)
            name = f"{document.name} beside tags"
            corpus.append(Event(name, f"{CATEGORY}-{document.name}", metadata=metadata))
    sentinel = b'{"$correlationId":"sentinel",%s}' % tags
    corpus.append(Event("the sentinel", f"{CATEGORY}-sentinel", b'{"a":"healthy-sentinel"}', sentinel))
    return corpus
