"""The operation that deploys a projection.

Instances of an application start in any order, so a script replaces only one of a lower version. The version is stored
in a comment on the last line of the script, and the server enforces that rule. A script without one has version 1.
"""

import logging
import re
import time

import grpc
from kurrentdbclient.protos.v1.projections_pb2 import CreateReq, CreateResp

from ._calls import Call, Operation, Sleep, consistency, send
from ._proto import projections_pb2 as pb
from .errors import AnnalsError, IncompleteHistoryError, RequestError, UnavailableError

logger = logging.getLogger("annals_client")

_SERVICE = "/annals.v1.Projections"
_VERSION_COMMENT = "// Deployed as version "

# In seconds.
_POLL_INTERVAL = 0.1
_STALL_MAX = 60


def deploy_projection(name: str, script: str, version: int) -> Operation[None]:
    if type(version) is not int or version < 1:
        raise ValueError(f"the version of a projection is an integer from 1 on: {version!r}")
    if _version_of(script) != 1:
        raise ValueError(
            f"remove the comment with a version from the script of {name}, and pass that version as an argument"
        )
    # The same file may have been checked out on Windows.
    script = script.removeprefix("\ufeff").replace("\r\n", "\n")
    if version > 1:
        script = f"{script.rstrip()}\n{_VERSION_COMMENT}{version}"

    try:
        yield from _create_if_missing(name, script)
        yield from _rebuild_if_older(name, script)
        yield from _check_running(name)
    except RequestError as error:
        if error.status == grpc.StatusCode.PERMISSION_DENIED:
            needs = f"$r on its source, and the group $deployers or $manage in a rule for $projections-{name}"
            error.args = (f"{error}; deploying {name} needs {needs}",)
        raise


def _version_of(script: str) -> int:
    return max(map(int, re.findall(f"{_VERSION_COMMENT}([0-9]+)", script)), default=1)


def _rebuild_if_older(name: str, script: str) -> Operation[None]:
    version = _version_of(script)
    # Set once this call has requested a rebuild: the error if none with this script is running afterwards.
    failure: AnnalsError | None = None
    scripts_at_request = None
    position = None
    advanced_at = time.monotonic()
    while True:
        # The scripts are read after the rebuild, so they show one that has switched in between.
        described = yield from _describe(name)
        reply = yield from send(
            Call(f"{_SERVICE}/Versions", pb.ProjectionRequest(name=name), pb.VersionsReply, consistency(None))
        )
        saved = reply.messages[0].versions
        current = next(entry for entry in saved if entry.current)
        live = current.script
        latest = saved[0].script

        # A live script of the same or a later version stays, and so does any rebuild beside it.
        is_live = live.strip() == script.strip()
        if is_live and not current.has_earlier_states:
            return
        if _version_of(live) > version:
            logger.warning(
                "the projection %s keeps version %d, which is later than %d", name, _version_of(live), version
            )
            return
        if _version_of(live) == version and not is_live:
            raise AnnalsError(
                f"version {version} of the projection {name} is deployed with another script; "
                f"to replace it, pass version={version + 1}"
            )

        # Start a rebuild, unless another process already runs one with this script or a later one.
        is_later = _version_of(latest) > version and not described.rebuild.fault
        is_wanted = latest.strip() == script.strip() or is_later
        if not (described.HasField("rebuild") and is_wanted):
            # Try again only if an earlier version has got in the way.
            is_overtaken = _version_of(latest) < version and (live, latest) != scripts_at_request
            if failure is not None and not is_overtaken:
                raise failure
            scripts_at_request = (live, latest)
            request = pb.RebuildRequest(name=name, script=script)
            try:
                yield from send(Call(f"{_SERVICE}/Rebuild", request, pb.RebuildReply))
                failure = AnnalsError(f"the rebuild of the projection {name} was cancelled or replaced")
            except RequestError as error:
                # Another process may have started the same rebuild at the same time.
                failure = error
            continue

        _check_rebuild(name, described.rebuild)
        if described.rebuild.position != position:
            position = described.rebuild.position
            advanced_at = time.monotonic()
        if time.monotonic() - advanced_at > _STALL_MAX:
            raise UnavailableError(f"the rebuild of {name} makes no progress; see: annals projection show {name}")
        yield Sleep(_POLL_INTERVAL)


def _check_rebuild(name: str, rebuild: pb.DescribeReply.Rebuilding) -> None:
    if rebuild.fault:
        raise AnnalsError(f"the new script of {name} has failed, and the old one keeps running: {rebuild.fault}")
    if rebuild.needs_confirmation:
        raise IncompleteHistoryError(
            f"the new states of {name} lack events that were removed, so the old script keeps running; "
            f"to accept that, run: annals projection rebuild {name} --confirm"
        )


def _describe(name: str) -> Operation[pb.DescribeReply]:
    request = pb.ProjectionRequest(name=name)
    reply = yield from send(Call(f"{_SERVICE}/Describe", request, pb.DescribeReply, consistency(None)))
    return reply.messages[0]


def _exists(name: str) -> Operation[bool]:
    try:
        yield from _describe(name)
    except RequestError as error:
        if error.status == grpc.StatusCode.NOT_FOUND:
            return False
        raise
    return True


def _create_if_missing(name: str, script: str) -> Operation[None]:
    # Look first, because an account that may read a projection need not be allowed to create it.
    if (yield from _exists(name)):
        return
    options = CreateReq.Options(continuous=CreateReq.Options.Continuous(name=name), query=script)
    try:
        yield from send(
            Call("/event_store.client.projections.Projections/Create", CreateReq(options=options), CreateResp)
        )
    except RequestError:
        # Another process, or an earlier attempt, may have created it.
        if not (yield from _exists(name)):
            raise


def _check_running(name: str) -> Operation[None]:
    """Raises if a projection fails on the stored events, or is paused. It does not wait for the end of a long history."""
    described = yield from _describe(name)
    try:
        yield from send(Call(f"{_SERVICE}/Wait", pb.WaitRequest(names=[name], position=described.tail), pb.WaitReply))
    except UnavailableError:
        pass
    except RequestError as error:
        if error.status != grpc.StatusCode.DEADLINE_EXCEEDED:
            raise
