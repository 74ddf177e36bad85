from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class Pair(_message.Message):
    __slots__ = ("key", "value", "create_revision", "mod_revision", "version", "expires")
    KEY_FIELD_NUMBER: _ClassVar[int]
    VALUE_FIELD_NUMBER: _ClassVar[int]
    CREATE_REVISION_FIELD_NUMBER: _ClassVar[int]
    MOD_REVISION_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    EXPIRES_FIELD_NUMBER: _ClassVar[int]
    key: bytes
    value: bytes
    create_revision: int
    mod_revision: int
    version: int
    expires: bool
    def __init__(self, key: _Optional[bytes] = ..., value: _Optional[bytes] = ..., create_revision: _Optional[int] = ..., mod_revision: _Optional[int] = ..., version: _Optional[int] = ..., expires: _Optional[bool] = ...) -> None: ...

class WriteId(_message.Message):
    __slots__ = ("session", "sequence")
    SESSION_FIELD_NUMBER: _ClassVar[int]
    SEQUENCE_FIELD_NUMBER: _ClassVar[int]
    session: bytes
    sequence: int
    def __init__(self, session: _Optional[bytes] = ..., sequence: _Optional[int] = ...) -> None: ...

class Fence(_message.Message):
    __slots__ = ("key", "token", "cluster_id")
    KEY_FIELD_NUMBER: _ClassVar[int]
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    CLUSTER_ID_FIELD_NUMBER: _ClassVar[int]
    key: bytes
    token: int
    cluster_id: int
    def __init__(self, key: _Optional[bytes] = ..., token: _Optional[int] = ..., cluster_id: _Optional[int] = ...) -> None: ...

class PutRequest(_message.Message):
    __slots__ = ("key", "value", "if_mod_revision", "lease_id", "write_id", "fence", "cluster_id")
    KEY_FIELD_NUMBER: _ClassVar[int]
    VALUE_FIELD_NUMBER: _ClassVar[int]
    IF_MOD_REVISION_FIELD_NUMBER: _ClassVar[int]
    LEASE_ID_FIELD_NUMBER: _ClassVar[int]
    WRITE_ID_FIELD_NUMBER: _ClassVar[int]
    FENCE_FIELD_NUMBER: _ClassVar[int]
    CLUSTER_ID_FIELD_NUMBER: _ClassVar[int]
    key: bytes
    value: bytes
    if_mod_revision: int
    lease_id: int
    write_id: WriteId
    fence: Fence
    cluster_id: int
    def __init__(self, key: _Optional[bytes] = ..., value: _Optional[bytes] = ..., if_mod_revision: _Optional[int] = ..., lease_id: _Optional[int] = ..., write_id: _Optional[_Union[WriteId, _Mapping]] = ..., fence: _Optional[_Union[Fence, _Mapping]] = ..., cluster_id: _Optional[int] = ...) -> None: ...

class PutWithTtlRequest(_message.Message):
    __slots__ = ("key", "value", "if_mod_revision", "ttl_seconds", "keep_ttl", "write_id", "fence", "cluster_id")
    KEY_FIELD_NUMBER: _ClassVar[int]
    VALUE_FIELD_NUMBER: _ClassVar[int]
    IF_MOD_REVISION_FIELD_NUMBER: _ClassVar[int]
    TTL_SECONDS_FIELD_NUMBER: _ClassVar[int]
    KEEP_TTL_FIELD_NUMBER: _ClassVar[int]
    WRITE_ID_FIELD_NUMBER: _ClassVar[int]
    FENCE_FIELD_NUMBER: _ClassVar[int]
    CLUSTER_ID_FIELD_NUMBER: _ClassVar[int]
    key: bytes
    value: bytes
    if_mod_revision: int
    ttl_seconds: int
    keep_ttl: bool
    write_id: WriteId
    fence: Fence
    cluster_id: int
    def __init__(self, key: _Optional[bytes] = ..., value: _Optional[bytes] = ..., if_mod_revision: _Optional[int] = ..., ttl_seconds: _Optional[int] = ..., keep_ttl: _Optional[bool] = ..., write_id: _Optional[_Union[WriteId, _Mapping]] = ..., fence: _Optional[_Union[Fence, _Mapping]] = ..., cluster_id: _Optional[int] = ...) -> None: ...

class PutResponse(_message.Message):
    __slots__ = ("revision", "cluster_id")
    REVISION_FIELD_NUMBER: _ClassVar[int]
    CLUSTER_ID_FIELD_NUMBER: _ClassVar[int]
    revision: int
    cluster_id: int
    def __init__(self, revision: _Optional[int] = ..., cluster_id: _Optional[int] = ...) -> None: ...

class GetRequest(_message.Message):
    __slots__ = ("key", "revision", "allow_stale", "cluster_id")
    KEY_FIELD_NUMBER: _ClassVar[int]
    REVISION_FIELD_NUMBER: _ClassVar[int]
    ALLOW_STALE_FIELD_NUMBER: _ClassVar[int]
    CLUSTER_ID_FIELD_NUMBER: _ClassVar[int]
    key: bytes
    revision: int
    allow_stale: bool
    cluster_id: int
    def __init__(self, key: _Optional[bytes] = ..., revision: _Optional[int] = ..., allow_stale: _Optional[bool] = ..., cluster_id: _Optional[int] = ...) -> None: ...

class GetResponse(_message.Message):
    __slots__ = ("pair", "revision", "cluster_id")
    PAIR_FIELD_NUMBER: _ClassVar[int]
    REVISION_FIELD_NUMBER: _ClassVar[int]
    CLUSTER_ID_FIELD_NUMBER: _ClassVar[int]
    pair: Pair
    revision: int
    cluster_id: int
    def __init__(self, pair: _Optional[_Union[Pair, _Mapping]] = ..., revision: _Optional[int] = ..., cluster_id: _Optional[int] = ...) -> None: ...

class BatchGetRequest(_message.Message):
    __slots__ = ("keys", "revision", "allow_stale", "cluster_id")
    KEYS_FIELD_NUMBER: _ClassVar[int]
    REVISION_FIELD_NUMBER: _ClassVar[int]
    ALLOW_STALE_FIELD_NUMBER: _ClassVar[int]
    CLUSTER_ID_FIELD_NUMBER: _ClassVar[int]
    keys: _containers.RepeatedScalarFieldContainer[bytes]
    revision: int
    allow_stale: bool
    cluster_id: int
    def __init__(self, keys: _Optional[_Iterable[bytes]] = ..., revision: _Optional[int] = ..., allow_stale: _Optional[bool] = ..., cluster_id: _Optional[int] = ...) -> None: ...

class BatchGetResponse(_message.Message):
    __slots__ = ("pairs", "revision", "cluster_id")
    PAIRS_FIELD_NUMBER: _ClassVar[int]
    REVISION_FIELD_NUMBER: _ClassVar[int]
    CLUSTER_ID_FIELD_NUMBER: _ClassVar[int]
    pairs: _containers.RepeatedCompositeFieldContainer[Pair]
    revision: int
    cluster_id: int
    def __init__(self, pairs: _Optional[_Iterable[_Union[Pair, _Mapping]]] = ..., revision: _Optional[int] = ..., cluster_id: _Optional[int] = ...) -> None: ...

class GetTtlRequest(_message.Message):
    __slots__ = ("key",)
    KEY_FIELD_NUMBER: _ClassVar[int]
    key: bytes
    def __init__(self, key: _Optional[bytes] = ...) -> None: ...

class GetTtlResponse(_message.Message):
    __slots__ = ("ttl_seconds", "cluster_id")
    TTL_SECONDS_FIELD_NUMBER: _ClassVar[int]
    CLUSTER_ID_FIELD_NUMBER: _ClassVar[int]
    ttl_seconds: int
    cluster_id: int
    def __init__(self, ttl_seconds: _Optional[int] = ..., cluster_id: _Optional[int] = ...) -> None: ...

class DeleteRequest(_message.Message):
    __slots__ = ("key", "if_mod_revision", "write_id", "fence", "cluster_id")
    KEY_FIELD_NUMBER: _ClassVar[int]
    IF_MOD_REVISION_FIELD_NUMBER: _ClassVar[int]
    WRITE_ID_FIELD_NUMBER: _ClassVar[int]
    FENCE_FIELD_NUMBER: _ClassVar[int]
    CLUSTER_ID_FIELD_NUMBER: _ClassVar[int]
    key: bytes
    if_mod_revision: int
    write_id: WriteId
    fence: Fence
    cluster_id: int
    def __init__(self, key: _Optional[bytes] = ..., if_mod_revision: _Optional[int] = ..., write_id: _Optional[_Union[WriteId, _Mapping]] = ..., fence: _Optional[_Union[Fence, _Mapping]] = ..., cluster_id: _Optional[int] = ...) -> None: ...

class DeleteResponse(_message.Message):
    __slots__ = ("deleted", "revision", "cluster_id")
    DELETED_FIELD_NUMBER: _ClassVar[int]
    REVISION_FIELD_NUMBER: _ClassVar[int]
    CLUSTER_ID_FIELD_NUMBER: _ClassVar[int]
    deleted: bool
    revision: int
    cluster_id: int
    def __init__(self, deleted: _Optional[bool] = ..., revision: _Optional[int] = ..., cluster_id: _Optional[int] = ...) -> None: ...

class DeletePrefixRequest(_message.Message):
    __slots__ = ("prefix", "write_id", "fence")
    PREFIX_FIELD_NUMBER: _ClassVar[int]
    WRITE_ID_FIELD_NUMBER: _ClassVar[int]
    FENCE_FIELD_NUMBER: _ClassVar[int]
    prefix: bytes
    write_id: WriteId
    fence: Fence
    def __init__(self, prefix: _Optional[bytes] = ..., write_id: _Optional[_Union[WriteId, _Mapping]] = ..., fence: _Optional[_Union[Fence, _Mapping]] = ...) -> None: ...

class DeletePrefixResponse(_message.Message):
    __slots__ = ("deleted", "revision", "cluster_id")
    DELETED_FIELD_NUMBER: _ClassVar[int]
    REVISION_FIELD_NUMBER: _ClassVar[int]
    CLUSTER_ID_FIELD_NUMBER: _ClassVar[int]
    deleted: int
    revision: int
    cluster_id: int
    def __init__(self, deleted: _Optional[int] = ..., revision: _Optional[int] = ..., cluster_id: _Optional[int] = ...) -> None: ...

class BatchRequest(_message.Message):
    __slots__ = ("conditions", "writes", "write_id", "fence", "cluster_id")
    class Condition(_message.Message):
        __slots__ = ("key", "mod_revision")
        KEY_FIELD_NUMBER: _ClassVar[int]
        MOD_REVISION_FIELD_NUMBER: _ClassVar[int]
        key: bytes
        mod_revision: int
        def __init__(self, key: _Optional[bytes] = ..., mod_revision: _Optional[int] = ...) -> None: ...
    class Put(_message.Message):
        __slots__ = ("key", "value", "ttl_seconds", "keep_ttl", "lease_id")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        TTL_SECONDS_FIELD_NUMBER: _ClassVar[int]
        KEEP_TTL_FIELD_NUMBER: _ClassVar[int]
        LEASE_ID_FIELD_NUMBER: _ClassVar[int]
        key: bytes
        value: bytes
        ttl_seconds: int
        keep_ttl: bool
        lease_id: int
        def __init__(self, key: _Optional[bytes] = ..., value: _Optional[bytes] = ..., ttl_seconds: _Optional[int] = ..., keep_ttl: _Optional[bool] = ..., lease_id: _Optional[int] = ...) -> None: ...
    class Delete(_message.Message):
        __slots__ = ("key",)
        KEY_FIELD_NUMBER: _ClassVar[int]
        key: bytes
        def __init__(self, key: _Optional[bytes] = ...) -> None: ...
    class Write(_message.Message):
        __slots__ = ("put", "delete")
        PUT_FIELD_NUMBER: _ClassVar[int]
        DELETE_FIELD_NUMBER: _ClassVar[int]
        put: BatchRequest.Put
        delete: BatchRequest.Delete
        def __init__(self, put: _Optional[_Union[BatchRequest.Put, _Mapping]] = ..., delete: _Optional[_Union[BatchRequest.Delete, _Mapping]] = ...) -> None: ...
    CONDITIONS_FIELD_NUMBER: _ClassVar[int]
    WRITES_FIELD_NUMBER: _ClassVar[int]
    WRITE_ID_FIELD_NUMBER: _ClassVar[int]
    FENCE_FIELD_NUMBER: _ClassVar[int]
    CLUSTER_ID_FIELD_NUMBER: _ClassVar[int]
    conditions: _containers.RepeatedCompositeFieldContainer[BatchRequest.Condition]
    writes: _containers.RepeatedCompositeFieldContainer[BatchRequest.Write]
    write_id: WriteId
    fence: Fence
    cluster_id: int
    def __init__(self, conditions: _Optional[_Iterable[_Union[BatchRequest.Condition, _Mapping]]] = ..., writes: _Optional[_Iterable[_Union[BatchRequest.Write, _Mapping]]] = ..., write_id: _Optional[_Union[WriteId, _Mapping]] = ..., fence: _Optional[_Union[Fence, _Mapping]] = ..., cluster_id: _Optional[int] = ...) -> None: ...

class BatchResponse(_message.Message):
    __slots__ = ("revision", "cluster_id")
    REVISION_FIELD_NUMBER: _ClassVar[int]
    CLUSTER_ID_FIELD_NUMBER: _ClassVar[int]
    revision: int
    cluster_id: int
    def __init__(self, revision: _Optional[int] = ..., cluster_id: _Optional[int] = ...) -> None: ...

class IncrementRequest(_message.Message):
    __slots__ = ("key", "delta", "write_id", "fence")
    KEY_FIELD_NUMBER: _ClassVar[int]
    DELTA_FIELD_NUMBER: _ClassVar[int]
    WRITE_ID_FIELD_NUMBER: _ClassVar[int]
    FENCE_FIELD_NUMBER: _ClassVar[int]
    key: bytes
    delta: int
    write_id: WriteId
    fence: Fence
    def __init__(self, key: _Optional[bytes] = ..., delta: _Optional[int] = ..., write_id: _Optional[_Union[WriteId, _Mapping]] = ..., fence: _Optional[_Union[Fence, _Mapping]] = ...) -> None: ...

class IncrementResponse(_message.Message):
    __slots__ = ("value", "revision", "cluster_id")
    VALUE_FIELD_NUMBER: _ClassVar[int]
    REVISION_FIELD_NUMBER: _ClassVar[int]
    CLUSTER_ID_FIELD_NUMBER: _ClassVar[int]
    value: int
    revision: int
    cluster_id: int
    def __init__(self, value: _Optional[int] = ..., revision: _Optional[int] = ..., cluster_id: _Optional[int] = ...) -> None: ...

class OpenSessionRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class OpenSessionResponse(_message.Message):
    __slots__ = ("session", "cluster_id")
    SESSION_FIELD_NUMBER: _ClassVar[int]
    CLUSTER_ID_FIELD_NUMBER: _ClassVar[int]
    session: bytes
    cluster_id: int
    def __init__(self, session: _Optional[bytes] = ..., cluster_id: _Optional[int] = ...) -> None: ...

class GrantLeaseRequest(_message.Message):
    __slots__ = ("ttl_seconds", "write_id")
    TTL_SECONDS_FIELD_NUMBER: _ClassVar[int]
    WRITE_ID_FIELD_NUMBER: _ClassVar[int]
    ttl_seconds: int
    write_id: WriteId
    def __init__(self, ttl_seconds: _Optional[int] = ..., write_id: _Optional[_Union[WriteId, _Mapping]] = ...) -> None: ...

class GrantLeaseResponse(_message.Message):
    __slots__ = ("lease_id", "ttl_seconds", "cluster_id")
    LEASE_ID_FIELD_NUMBER: _ClassVar[int]
    TTL_SECONDS_FIELD_NUMBER: _ClassVar[int]
    CLUSTER_ID_FIELD_NUMBER: _ClassVar[int]
    lease_id: int
    ttl_seconds: int
    cluster_id: int
    def __init__(self, lease_id: _Optional[int] = ..., ttl_seconds: _Optional[int] = ..., cluster_id: _Optional[int] = ...) -> None: ...

class RenewLeaseRequest(_message.Message):
    __slots__ = ("lease_id",)
    LEASE_ID_FIELD_NUMBER: _ClassVar[int]
    lease_id: int
    def __init__(self, lease_id: _Optional[int] = ...) -> None: ...

class RenewLeaseResponse(_message.Message):
    __slots__ = ("ttl_seconds", "cluster_id")
    TTL_SECONDS_FIELD_NUMBER: _ClassVar[int]
    CLUSTER_ID_FIELD_NUMBER: _ClassVar[int]
    ttl_seconds: int
    cluster_id: int
    def __init__(self, ttl_seconds: _Optional[int] = ..., cluster_id: _Optional[int] = ...) -> None: ...

class RevokeLeaseRequest(_message.Message):
    __slots__ = ("lease_id",)
    LEASE_ID_FIELD_NUMBER: _ClassVar[int]
    lease_id: int
    def __init__(self, lease_id: _Optional[int] = ...) -> None: ...

class RevokeLeaseResponse(_message.Message):
    __slots__ = ("revision", "cluster_id")
    REVISION_FIELD_NUMBER: _ClassVar[int]
    CLUSTER_ID_FIELD_NUMBER: _ClassVar[int]
    revision: int
    cluster_id: int
    def __init__(self, revision: _Optional[int] = ..., cluster_id: _Optional[int] = ...) -> None: ...

class LockRequest(_message.Message):
    __slots__ = ("name", "lease_id", "no_wait")
    NAME_FIELD_NUMBER: _ClassVar[int]
    LEASE_ID_FIELD_NUMBER: _ClassVar[int]
    NO_WAIT_FIELD_NUMBER: _ClassVar[int]
    name: bytes
    lease_id: int
    no_wait: bool
    def __init__(self, name: _Optional[bytes] = ..., lease_id: _Optional[int] = ..., no_wait: _Optional[bool] = ...) -> None: ...

class LockResponse(_message.Message):
    __slots__ = ("fence", "cluster_id")
    FENCE_FIELD_NUMBER: _ClassVar[int]
    CLUSTER_ID_FIELD_NUMBER: _ClassVar[int]
    fence: Fence
    cluster_id: int
    def __init__(self, fence: _Optional[_Union[Fence, _Mapping]] = ..., cluster_id: _Optional[int] = ...) -> None: ...

class ScanRequest(_message.Message):
    __slots__ = ("prefix", "span", "limit", "revision", "keys_only", "allow_stale", "cluster_id")
    PREFIX_FIELD_NUMBER: _ClassVar[int]
    SPAN_FIELD_NUMBER: _ClassVar[int]
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    REVISION_FIELD_NUMBER: _ClassVar[int]
    KEYS_ONLY_FIELD_NUMBER: _ClassVar[int]
    ALLOW_STALE_FIELD_NUMBER: _ClassVar[int]
    CLUSTER_ID_FIELD_NUMBER: _ClassVar[int]
    prefix: bytes
    span: Span
    limit: int
    revision: int
    keys_only: bool
    allow_stale: bool
    cluster_id: int
    def __init__(self, prefix: _Optional[bytes] = ..., span: _Optional[_Union[Span, _Mapping]] = ..., limit: _Optional[int] = ..., revision: _Optional[int] = ..., keys_only: _Optional[bool] = ..., allow_stale: _Optional[bool] = ..., cluster_id: _Optional[int] = ...) -> None: ...

class Span(_message.Message):
    __slots__ = ("first", "end")
    FIRST_FIELD_NUMBER: _ClassVar[int]
    END_FIELD_NUMBER: _ClassVar[int]
    first: bytes
    end: bytes
    def __init__(self, first: _Optional[bytes] = ..., end: _Optional[bytes] = ...) -> None: ...

class ScanResponse(_message.Message):
    __slots__ = ("pairs", "revision", "more", "remaining", "cluster_id")
    PAIRS_FIELD_NUMBER: _ClassVar[int]
    REVISION_FIELD_NUMBER: _ClassVar[int]
    MORE_FIELD_NUMBER: _ClassVar[int]
    REMAINING_FIELD_NUMBER: _ClassVar[int]
    CLUSTER_ID_FIELD_NUMBER: _ClassVar[int]
    pairs: _containers.RepeatedCompositeFieldContainer[Pair]
    revision: int
    more: bool
    remaining: Span
    cluster_id: int
    def __init__(self, pairs: _Optional[_Iterable[_Union[Pair, _Mapping]]] = ..., revision: _Optional[int] = ..., more: _Optional[bool] = ..., remaining: _Optional[_Union[Span, _Mapping]] = ..., cluster_id: _Optional[int] = ...) -> None: ...

class WatchRequest(_message.Message):
    __slots__ = ("key", "prefix", "send_contents", "after_revision", "allow_fragments", "cluster_id")
    KEY_FIELD_NUMBER: _ClassVar[int]
    PREFIX_FIELD_NUMBER: _ClassVar[int]
    SEND_CONTENTS_FIELD_NUMBER: _ClassVar[int]
    AFTER_REVISION_FIELD_NUMBER: _ClassVar[int]
    ALLOW_FRAGMENTS_FIELD_NUMBER: _ClassVar[int]
    CLUSTER_ID_FIELD_NUMBER: _ClassVar[int]
    key: bytes
    prefix: bytes
    send_contents: bool
    after_revision: int
    allow_fragments: bool
    cluster_id: int
    def __init__(self, key: _Optional[bytes] = ..., prefix: _Optional[bytes] = ..., send_contents: _Optional[bool] = ..., after_revision: _Optional[int] = ..., allow_fragments: _Optional[bool] = ..., cluster_id: _Optional[int] = ...) -> None: ...

class WatchResponse(_message.Message):
    __slots__ = ("contents", "events", "revision", "fragment", "cluster_id")
    CONTENTS_FIELD_NUMBER: _ClassVar[int]
    EVENTS_FIELD_NUMBER: _ClassVar[int]
    REVISION_FIELD_NUMBER: _ClassVar[int]
    FRAGMENT_FIELD_NUMBER: _ClassVar[int]
    CLUSTER_ID_FIELD_NUMBER: _ClassVar[int]
    contents: _containers.RepeatedCompositeFieldContainer[Pair]
    events: _containers.RepeatedCompositeFieldContainer[Event]
    revision: int
    fragment: bool
    cluster_id: int
    def __init__(self, contents: _Optional[_Iterable[_Union[Pair, _Mapping]]] = ..., events: _Optional[_Iterable[_Union[Event, _Mapping]]] = ..., revision: _Optional[int] = ..., fragment: _Optional[bool] = ..., cluster_id: _Optional[int] = ...) -> None: ...

class Event(_message.Message):
    __slots__ = ("type", "pair")
    class Type(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
        __slots__ = ()
        TYPE_UNSPECIFIED: _ClassVar[Event.Type]
        TYPE_PUT: _ClassVar[Event.Type]
        TYPE_DELETE: _ClassVar[Event.Type]
    TYPE_UNSPECIFIED: Event.Type
    TYPE_PUT: Event.Type
    TYPE_DELETE: Event.Type
    TYPE_FIELD_NUMBER: _ClassVar[int]
    PAIR_FIELD_NUMBER: _ClassVar[int]
    type: Event.Type
    pair: Pair
    def __init__(self, type: _Optional[_Union[Event.Type, str]] = ..., pair: _Optional[_Union[Pair, _Mapping]] = ...) -> None: ...

class AuthenticateRequest(_message.Message):
    __slots__ = ("user", "password")
    USER_FIELD_NUMBER: _ClassVar[int]
    PASSWORD_FIELD_NUMBER: _ClassVar[int]
    user: str
    password: str
    def __init__(self, user: _Optional[str] = ..., password: _Optional[str] = ...) -> None: ...

class AuthenticateResponse(_message.Message):
    __slots__ = ("token",)
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    token: str
    def __init__(self, token: _Optional[str] = ...) -> None: ...

class ErrorDetails(_message.Message):
    __slots__ = ("reason", "outcome", "condition", "mod_revision", "limit", "compacted_revision", "is_final")
    class Reason(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
        __slots__ = ()
        REASON_UNSPECIFIED: _ClassVar[ErrorDetails.Reason]
        REASON_INVALID_REQUEST: _ClassVar[ErrorDetails.Reason]
        REASON_REQUEST_TOO_LARGE: _ClassVar[ErrorDetails.Reason]
        REASON_TOO_MANY_OPERATIONS: _ClassVar[ErrorDetails.Reason]
        REASON_RESPONSE_TOO_LARGE: _ClassVar[ErrorDetails.Reason]
        REASON_TOO_MUCH_WORK: _ClassVar[ErrorDetails.Reason]
        REASON_UNSUPPORTED: _ClassVar[ErrorDetails.Reason]
        REASON_KEY_NOT_FOUND: _ClassVar[ErrorDetails.Reason]
        REASON_LEASE_NOT_FOUND: _ClassVar[ErrorDetails.Reason]
        REASON_NOT_FOUND: _ClassVar[ErrorDetails.Reason]
        REASON_ALREADY_EXISTS: _ClassVar[ErrorDetails.Reason]
        REASON_CONDITION_FAILED: _ClassVar[ErrorDetails.Reason]
        REASON_COMPACTED: _ClassVar[ErrorDetails.Reason]
        REASON_FUTURE_REVISION: _ClassVar[ErrorDetails.Reason]
        REASON_WRONG_STATE: _ClassVar[ErrorDetails.Reason]
        REASON_CLUSTER_VERSION_TOO_LOW: _ClassVar[ErrorDetails.Reason]
        REASON_CREDENTIALS_MISSING: _ClassVar[ErrorDetails.Reason]
        REASON_CREDENTIALS_REJECTED: _ClassVar[ErrorDetails.Reason]
        REASON_TOKEN_INVALID: _ClassVar[ErrorDetails.Reason]
        REASON_PERMISSION_DENIED: _ClassVar[ErrorDetails.Reason]
        REASON_AUTH_NOT_ENABLED: _ClassVar[ErrorDetails.Reason]
        REASON_QUOTA_EXCEEDED: _ClassVar[ErrorDetails.Reason]
        REASON_RATE_LIMITED: _ClassVar[ErrorDetails.Reason]
        REASON_STORE_FULL: _ClassVar[ErrorDetails.Reason]
        REASON_OVERLOADED: _ClassVar[ErrorDetails.Reason]
        REASON_LIMIT_REACHED: _ClassVar[ErrorDetails.Reason]
        REASON_NO_LEADER: _ClassVar[ErrorDetails.Reason]
        REASON_LEADER_CHANGED: _ClassVar[ErrorDetails.Reason]
        REASON_NOT_LEADER: _ClassVar[ErrorDetails.Reason]
        REASON_STOPPING: _ClassVar[ErrorDetails.Reason]
        REASON_NOT_READY: _ClassVar[ErrorDetails.Reason]
        REASON_LEARNER: _ClassVar[ErrorDetails.Reason]
        REASON_TIMED_OUT: _ClassVar[ErrorDetails.Reason]
        REASON_CANCELED: _ClassVar[ErrorDetails.Reason]
        REASON_NO_MEMBER: _ClassVar[ErrorDetails.Reason]
        REASON_MEMBER_CORRUPT: _ClassVar[ErrorDetails.Reason]
        REASON_DISK_ERROR: _ClassVar[ErrorDetails.Reason]
        REASON_CLUSTER_CORRUPT: _ClassVar[ErrorDetails.Reason]
        REASON_RESPONSE_LOST: _ClassVar[ErrorDetails.Reason]
        REASON_INTERNAL: _ClassVar[ErrorDetails.Reason]
        REASON_SESSION_EXPIRED: _ClassVar[ErrorDetails.Reason]
        REASON_SEQUENCE_TOO_OLD: _ClassVar[ErrorDetails.Reason]
        REASON_OTHER_CLUSTER: _ClassVar[ErrorDetails.Reason]
        REASON_NOT_A_NUMBER: _ClassVar[ErrorDetails.Reason]
        REASON_OVERFLOW: _ClassVar[ErrorDetails.Reason]
        REASON_LOCK_HELD: _ClassVar[ErrorDetails.Reason]
        REASON_LOCK_LOST: _ClassVar[ErrorDetails.Reason]
    REASON_UNSPECIFIED: ErrorDetails.Reason
    REASON_INVALID_REQUEST: ErrorDetails.Reason
    REASON_REQUEST_TOO_LARGE: ErrorDetails.Reason
    REASON_TOO_MANY_OPERATIONS: ErrorDetails.Reason
    REASON_RESPONSE_TOO_LARGE: ErrorDetails.Reason
    REASON_TOO_MUCH_WORK: ErrorDetails.Reason
    REASON_UNSUPPORTED: ErrorDetails.Reason
    REASON_KEY_NOT_FOUND: ErrorDetails.Reason
    REASON_LEASE_NOT_FOUND: ErrorDetails.Reason
    REASON_NOT_FOUND: ErrorDetails.Reason
    REASON_ALREADY_EXISTS: ErrorDetails.Reason
    REASON_CONDITION_FAILED: ErrorDetails.Reason
    REASON_COMPACTED: ErrorDetails.Reason
    REASON_FUTURE_REVISION: ErrorDetails.Reason
    REASON_WRONG_STATE: ErrorDetails.Reason
    REASON_CLUSTER_VERSION_TOO_LOW: ErrorDetails.Reason
    REASON_CREDENTIALS_MISSING: ErrorDetails.Reason
    REASON_CREDENTIALS_REJECTED: ErrorDetails.Reason
    REASON_TOKEN_INVALID: ErrorDetails.Reason
    REASON_PERMISSION_DENIED: ErrorDetails.Reason
    REASON_AUTH_NOT_ENABLED: ErrorDetails.Reason
    REASON_QUOTA_EXCEEDED: ErrorDetails.Reason
    REASON_RATE_LIMITED: ErrorDetails.Reason
    REASON_STORE_FULL: ErrorDetails.Reason
    REASON_OVERLOADED: ErrorDetails.Reason
    REASON_LIMIT_REACHED: ErrorDetails.Reason
    REASON_NO_LEADER: ErrorDetails.Reason
    REASON_LEADER_CHANGED: ErrorDetails.Reason
    REASON_NOT_LEADER: ErrorDetails.Reason
    REASON_STOPPING: ErrorDetails.Reason
    REASON_NOT_READY: ErrorDetails.Reason
    REASON_LEARNER: ErrorDetails.Reason
    REASON_TIMED_OUT: ErrorDetails.Reason
    REASON_CANCELED: ErrorDetails.Reason
    REASON_NO_MEMBER: ErrorDetails.Reason
    REASON_MEMBER_CORRUPT: ErrorDetails.Reason
    REASON_DISK_ERROR: ErrorDetails.Reason
    REASON_CLUSTER_CORRUPT: ErrorDetails.Reason
    REASON_RESPONSE_LOST: ErrorDetails.Reason
    REASON_INTERNAL: ErrorDetails.Reason
    REASON_SESSION_EXPIRED: ErrorDetails.Reason
    REASON_SEQUENCE_TOO_OLD: ErrorDetails.Reason
    REASON_OTHER_CLUSTER: ErrorDetails.Reason
    REASON_NOT_A_NUMBER: ErrorDetails.Reason
    REASON_OVERFLOW: ErrorDetails.Reason
    REASON_LOCK_HELD: ErrorDetails.Reason
    REASON_LOCK_LOST: ErrorDetails.Reason
    class Outcome(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
        __slots__ = ()
        OUTCOME_UNSPECIFIED: _ClassVar[ErrorDetails.Outcome]
        OUTCOME_NOT_APPLIED: _ClassVar[ErrorDetails.Outcome]
        OUTCOME_UNKNOWN: _ClassVar[ErrorDetails.Outcome]
        OUTCOME_APPLIED: _ClassVar[ErrorDetails.Outcome]
    OUTCOME_UNSPECIFIED: ErrorDetails.Outcome
    OUTCOME_NOT_APPLIED: ErrorDetails.Outcome
    OUTCOME_UNKNOWN: ErrorDetails.Outcome
    OUTCOME_APPLIED: ErrorDetails.Outcome
    REASON_FIELD_NUMBER: _ClassVar[int]
    OUTCOME_FIELD_NUMBER: _ClassVar[int]
    CONDITION_FIELD_NUMBER: _ClassVar[int]
    MOD_REVISION_FIELD_NUMBER: _ClassVar[int]
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    COMPACTED_REVISION_FIELD_NUMBER: _ClassVar[int]
    IS_FINAL_FIELD_NUMBER: _ClassVar[int]
    reason: ErrorDetails.Reason
    outcome: ErrorDetails.Outcome
    condition: int
    mod_revision: int
    limit: int
    compacted_revision: int
    is_final: bool
    def __init__(self, reason: _Optional[_Union[ErrorDetails.Reason, str]] = ..., outcome: _Optional[_Union[ErrorDetails.Outcome, str]] = ..., condition: _Optional[int] = ..., mod_revision: _Optional[int] = ..., limit: _Optional[int] = ..., compacted_revision: _Optional[int] = ..., is_final: _Optional[bool] = ...) -> None: ...
