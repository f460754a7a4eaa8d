"""The errors of this package. Only after `UnavailableError` may a write have happened."""

from collections.abc import Mapping

import grpc


class AnnalsError(Exception):
    """The base class of all errors of this package."""


class UnavailableError(AnnalsError):
    """No node responded in time. A write may have been applied, so retry it with the same ids."""


class RequestError(AnnalsError):
    """The server rejected the request, and changed nothing."""

    def __init__(self, message: str, status: grpc.StatusCode, code: str | None) -> None:
        super().__init__(message if code is None else f"{message} ({code})")
        self.status = status
        self.code = code
        """The error code, such as `ANN-2005`, if the error has one. `annals explain` describes it."""


class ConflictError(RequestError):
    """A check or the condition of an append failed."""

    def __init__(
        self,
        message: str,
        status: grpc.StatusCode,
        code: str | None,
        position: int | None,
        failed_checks: Mapping[str, int],
    ) -> None:
        super().__init__(message, status, code)
        self.failed_checks = failed_checks
        """The last revision of each stream whose check failed. Negative if the stream does not exist or is deleted."""
        self.position = position
        """The position of an event that matches the condition. None if a check failed."""


class StaleError(AnnalsError):
    """The entity is not at `if_revision`. Show its current state to the sender of the command."""


class BusyError(AnnalsError):
    """Every attempt of a command had a concurrency conflict, or it waited too long for others. Retry later."""


class IncompleteHistoryError(AnnalsError):
    """Events were truncated, deleted or have expired, so a state would be computed without them."""


class CodecError(AnnalsError):
    """An event does not match the program's classes. A retry does not help: the program must be changed."""
