"""The exceptions, and the results that an interruption carries."""

import enum
from collections.abc import Sequence
from typing import Any, Literal, TypeAlias

from . import _native as native
from ._native import from_c_string, library
from ._types import Data, Record, Version, to_bytes, to_sized_bytes

Operation: TypeAlias = Literal["put", "append", "delete"]

OPERATION_CODES: dict[Operation, int] = {
    "put": native.OP_PUT,
    "append": native.OP_APPEND,
    "delete": native.OP_DEL,
}


class ErrorClass(enum.Enum):
    """A group of error codes that a caller handles in the same way.

    Attributes:
        NOT_FOUND: The record or the collection does not exist. Create it, or
            continue without it.
        INVALID: An argument is invalid. Correct the call.
        CONFLICT: The call assumed a state that does not hold. Read the state
            again, and make a new call.
        TRANSIENT: The client is short of a resource, or a concurrent event
            interrupted the call. Retry soon.
        UNAVAILABLE: Nodes are unreachable or overloaded. Retry with growing
            pauses.
        IN_DOUBT: The write may be stored. Resolve it with its token, and never
            repeat it as a new write.
        UNDECIDABLE: Later writes hide whether the write was applied, and
            resolving it cannot help. If it has competed with other writes and
            none had a condition, a newer one has won, so continue as after a
            success. Otherwise check the record for your change. On a busy key,
            a change of the cluster map can cause this error.
        CANCELED: The program has cancelled the call or closed the client. Stop
            the work.
        DENIED: A right is missing, or a certificate is refused. Ask an admin
            for a grant or a certificate.
        BLOCKED: A condition such as a full disk, a quota, a legal hold or a
            lock prevents the call. Retry after it has ended.
        MISCONFIGURED: An address, a key, a clock or another part of the setup
            is wrong. Correct what the message names.
        DAMAGED: Data is corrupt or lost. Repair it, or use another copy.
        OTHER: The failure is unexpected, and has no general remedy. Report its
            message.
    """

    NOT_FOUND = 1
    INVALID = 2
    CONFLICT = 3
    TRANSIENT = 4
    UNAVAILABLE = 5
    IN_DOUBT = 6
    UNDECIDABLE = 7
    CANCELED = 8
    DENIED = 9
    BLOCKED = 10
    MISCONFIGURED = 11
    DAMAGED = 12
    OTHER = 13

    @classmethod
    def _missing_(cls, value: object) -> "ErrorClass":
        """A newer libkho may have more classes."""
        return cls.OTHER


class Error(Exception):
    """A call has failed. Compare `error_class` or `name`, never the message.

    Attributes:
        code: The negative error code, from kho/error.h or -errno.
        detail: The nodes or the option that caused the failure, or "".
    """

    def __init__(self, code: int, detail: str = "") -> None:
        super().__init__(code, detail)
        self.code = code
        self.detail = detail

    @property
    def name(self) -> str:
        """The stable name of the code, such as "EUNAVAILABLE"."""
        return from_c_string(library().kho_strerror_name(self.code))

    @property
    def error_class(self) -> ErrorClass:
        """What to do about the code. Handle an InDoubtError first."""
        return ErrorClass(library().kho_error_classify(self.code))

    @property
    def retryable(self) -> bool:
        """Whether the call may succeed after a pause.

        Retry a write that is in doubt only with resolve().
        """
        return bool(library().kho_error_is_retryable(self.code))

    def __str__(self) -> str:
        message = from_c_string(library().kho_strerror(self.code))
        detail = f" ({self.detail})" if self.detail else ""
        return f"{self.name}: {message}{detail}"

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self}>"


class ChangedError(Error):
    """The condition of a write is false, so nothing was written.

    Attributes:
        version: The record's current version. It is Version(0, 0) if the key
            is absent, and `if_version` accepts that too.
    """

    def __init__(self, version: Version) -> None:
        super().__init__(native.ECHANGED)
        self.version = version

    def __reduce__(self) -> tuple[Any, ...]:
        return type(self), (self.version,), vars(self)


class DeniedError(Error):
    """The client lacks a right or a role, so nothing was written.

    `detail` names the principal, the collection and the missing right.
    """


class InDoubtError(Error):
    """A write may be stored, now or later. Pass this error to resolve().

    Repeating the call instead would be a second write. Another process can
    resolve the write too: pickle the error, or store the five attributes below
    and pass them to the constructor. A token is valid for one day.

    After EUNDECIDABLE, resolve() cannot help; see ErrorClass.UNDECIDABLE.

    Attributes:
        operation: "put", "append" or "delete".
        collection: The name of the collection.
        key: The key. For an append, this is the key that was generated.
        value: The value, which is empty for a delete.
        token: The 64 bytes that identify the write.
    """

    def __init__(
        self,
        operation: Operation,
        collection: str,
        key: Data,
        value: Data,
        token: bytes,
        *,
        code: int = native.EINDOUBT,
        detail: str = "",
    ) -> None:
        if operation not in OPERATION_CODES:
            raise ValueError(
                f"invalid operation {operation!r}: use put, append or delete"
            )
        super().__init__(code, detail)
        self.operation = operation
        self.collection = collection
        self.key = to_bytes(key, "a key")
        self.value = to_bytes(value, "a value")
        self.token = to_sized_bytes(token, "a token", native.TOKEN_SIZE)

    def __str__(self) -> str:
        if self.code == native.EINDOUBT:
            return super().__str__()
        return f"{super().__str__()}; the write is in doubt"

    def __reduce__(self) -> tuple[Any, ...]:
        parts = self.operation, self.collection, self.key, self.value
        return type(self), (*parts, self.token), vars(self)


class BatchError(Error):
    """Some records of a batch or a page have failed.

    The code is that of the first write that is in doubt, or else that of the
    first failure.

    Attributes:
        results: One entry per record, in the order of the batch. It is a
            Record after success, None for an absent key, and otherwise an
            Error, which is an InDoubtError if the write may be stored.
    """

    def __init__(self, results: Sequence[Record | Error | None]) -> None:
        errors = [result for result in results if isinstance(result, Error)]
        doubts = [error for error in errors if isinstance(error, InDoubtError)]
        first = (doubts or errors)[0]
        super().__init__(first.code, first.detail)
        self.results = results
        self._summary = f"{len(errors)} of {len(results)} records failed"
        if doubts:
            self._summary += f" ({len(doubts)} in doubt)"

    def __str__(self) -> str:
        return f"{self._summary}: {super().__str__()}"

    def __reduce__(self) -> tuple[Any, ...]:
        return type(self), (self.results,), vars(self)


def interrupted_results(error: BaseException) -> list[Record | Error] | None:
    """Tell what became of the write that `error` interrupted.

    `error` is a KeyboardInterrupt, a CancelledError or an exception from a
    signal handler. It may also be an exception that one of these has caused,
    such as the TimeoutError of asyncio.timeout().

    The result has one entry per record: a Record if it was applied, an
    InDoubtError if it may be, and another Error if it was not. The result is
    None if `error` did not interrupt the wait for a write. That does not mean
    that nothing was written.
    """
    cause: BaseException | None = error
    while cause is not None:
        results: list[Record | Error] | None = vars(cause).get("_kho_results")
        if results is not None or not isinstance(cause, Exception):
            return results
        cause = cause.__cause__ or cause.__context__
    return None


def attach_results(
    interruption: BaseException, results: list[Record | Error]
) -> None:
    """Store results for interrupted_results(), unless it has some already."""
    if "_kho_results" in vars(interruption):
        return
    vars(interruption)["_kho_results"] = results
    if any(isinstance(result, InDoubtError) for result in results):
        interruption.add_note(
            "A write to kho is in doubt; see kho.interrupted_results()."
        )
