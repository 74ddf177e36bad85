"""The errors that programs see."""


class Error(Exception):
    """The base of all errors. Unless it is OutcomeUnknown or comes from release(), the call changed nothing."""

    reason = ""
    """The member's reason, such as "REASON_QUOTA_EXCEEDED" (see ErrorDetails in kv.proto). Empty if it gave none."""


class OutcomeUnknown(Error):
    """The write may have been applied, or may still be, but at most once. Repeating the call could apply it again."""


class Unavailable(Error):
    """No member served the call before its deadline."""


class ConditionFailed(Error):
    """A key doesn't have the revision that the write requires."""


class NotFound(Error):
    """The call needs a key that doesn't exist."""


class Compacted(Error):
    """The revision is gone, because it was compacted or the cluster was restored. Read the keys again."""


class LeaseLost(Error):
    """The lease has ended, or may have."""


class LockLost(LeaseLost):
    """The lock is no longer held."""


class LockHeld(Error):
    """Another client still held the lock at the end of the wait."""


class Unauthenticated(Error):
    """The credentials are missing, wrong or expired."""


class PermissionDenied(Error):
    """The user's roles don't cover the keys."""


class InvalidRequest(Error, ValueError):
    """A setting or an argument is invalid or too large, or the value to increment is not a number."""


class LimitExceeded(Error):
    """A quota or another limit was reached, or the store is full."""


class Unsupported(Error):
    """The cluster is too old for the call."""


class Closed(Error):
    """The object was closed, or a fork has made it unusable."""
