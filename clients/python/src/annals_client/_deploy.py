"""The operation that deploys a projection."""

import time

import grpc
from kurrentdbclient.protos.v1.projections_pb2 import CreateReq, CreateResp

from ._calls import Call, Operation, Sleep, consistency, send
from ._proto import projections_pb2 as pb
from .errors import AnnalsError, IncompleteHistoryError, RequestError, UnavailableError

_SERVICE = "/annals.v1.Projections"

# In seconds.
_POLL_INTERVAL = 0.1
_STALL_MAX = 60


def deploy_projection(name: str, script: str) -> Operation[None]:
    try:
        yield from _create_if_missing(name, script)
        yield from _rebuild_if_changed(name, script)
        yield from _check_running(name)
    except RequestError as error:
        if error.status == grpc.StatusCode.PERMISSION_DENIED:
            needs = f"$r on its source, and the group $deployers or $manage in a rule for $projections-{name}"
            error.args = (f"{error}; deploying {name} needs {needs}",)
        raise


def _rebuild_if_changed(name: str, script: str) -> Operation[None]:
    # Set once this call has requested a rebuild: the error if none with this script is running afterwards.
    failure: AnnalsError | None = None
    position = None
    advanced_at = time.monotonic()
    while True:
        # The versions are read after the rebuild, so they show one that has switched in between.
        described = yield from _describe(name)
        is_rebuilding = described.HasField("rebuild")
        reply = yield from send(
            Call(f"{_SERVICE}/Versions", pb.ProjectionRequest(name=name), pb.VersionsReply, consistency(None))
        )
        versions = reply.messages[0].versions
        is_current = any(version.current and version.script.strip() == script.strip() for version in versions)
        is_latest = versions[0].script.strip() == script.strip()
        if is_current and (is_latest or not is_rebuilding):
            return

        # Start a rebuild, unless another process already runs one with this script.
        if not (is_rebuilding and is_latest):
            if failure is not None:
                raise failure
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
