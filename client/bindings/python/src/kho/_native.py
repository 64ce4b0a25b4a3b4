"""The declarations of libkho's C interface, and the loading of the library.

The declarations follow include/kho/object.h and the headers that it includes.
Byte strings are declared as char, which cffi converts to bytes.
"""

import functools
import os
import struct
from typing import Any, TypeAlias

import cffi

from ._platform import check_system, diagnose

# A C value. Its members exist only at run time.
CData: TypeAlias = Any

ffi: Any = cffi.FFI()
ffi.cdef("""
struct kho_options;
struct kho_queue;

struct kho_version {
    uint64_t counter;
    uint32_t writer;
};

struct kho_item {
    const char *key;
    size_t key_len;
    const char *value;
    size_t value_len;
    const char *token;
    int condition;
    uint32_t expires_s;
    struct kho_version version;
    uint64_t reserved[4];
};

struct kho_result {
    int status;
    int outcome;
    struct kho_version version;
    const char *key;
    size_t key_len;
    const char *value;
    size_t value_len;
    char hash[16];
    char token[64];
    const char *detail;
    uint32_t expires_s;
    int deleted;
    uint64_t reserved[3];
};

struct kho_collection_info {
    const char *name;
    uint32_t id;
    unsigned replicas;
    int separator;
    uint32_t retention_s;
    uint32_t keep_deletes_s;
    int expiry;
    int compression;
    uint64_t quota_bytes;
    int unaudited;
    uint8_t kind;
    uint8_t state;
    uint8_t objects;
    uint64_t dataset;
    uint64_t locked_for_s;
    uint8_t lock_history[16];
    uint64_t reserved[1];
};

struct kho_counter {
    char name[72];
    uint64_t value;
};

struct kho_event {
    uint64_t time_ms;
    int level;
    int error;
    char code[32];
    char node[40];
    char message[424];
};

struct kho_request {
    uint64_t tag;
    int operation;
    unsigned flags;
    uint32_t deadline_ms;
    unsigned replicas;
    const char *collection;
    const struct kho_item *items;
    size_t count;
    char cursor[16];
    uint64_t scan;
    const char *separator;
    const char *feed_cursor;
    int expiry;
    uint32_t retention_s;
    uint32_t keep_deletes_s;
    uint16_t part, parts;
    uint64_t quota_bytes;
    int unaudited;
    int compression;
    const char *actor;
    uint64_t locked_for_s;
    uint64_t reserved[3];
};

struct kho_completion {
    uint64_t tag;
    int operation;
    int status;
    size_t count;
    union {
        const struct kho_result *records;
        const struct kho_collection_info *collections;
        const struct kho_counter *counters;
        const struct kho_event *event;
        const char *receipt;
    };
    const char *detail;
    char next[16];
    int done;
    void *memory;
    const char *feed_cursor;
    uint64_t reserved[2];
};

struct kho_object;

struct kho_object_request {
    const char *collection;
    const char *name;
    const char *actor;
    char **metadata;
    const char *if_etag;
    int if_absent;
    uint32_t expires_s;
    uint32_t deadline_ms;
    uint64_t reserved[4];
};

struct kho_object_info {
    const char *name;
    const char *etag;
    char **metadata;
    uint64_t size;
    uint64_t time_ms;
    uint32_t expires_s;
};

const char *kho_strerror(int);
const char *kho_strerror_name(int);
int kho_error_classify(int);
int kho_error_is_retryable(int);
int kho_feed_cursor_init(int, unsigned, unsigned, char *);

struct kho_options *kho_options_create(void);
void kho_options_destroy(struct kho_options *);
int kho_options_set(struct kho_options *, const char *, const char *);
int kho_options_use_environment(struct kho_options *);
const char *kho_options_error(const struct kho_options *);

int kho_queue_open(const struct kho_options *, struct kho_queue **);
void kho_queue_shutdown(struct kho_queue *);
void kho_queue_destroy(struct kho_queue *);
int kho_queue_submit(struct kho_queue *, const struct kho_request *);
void kho_queue_cancel(struct kho_queue *, uint64_t);
void kho_queue_scan_close(struct kho_queue *, uint64_t);
int kho_queue_fd(struct kho_queue *);
int kho_queue_take(struct kho_queue *, struct kho_completion *, int, int);
int kho_queue_wait(struct kho_queue *, uint64_t, int, struct kho_completion *);
void kho_completions_release(struct kho_completion *, size_t);

int kho_object_open(struct kho_queue *, const struct kho_object_request *,
                    struct kho_object **);
void kho_object_close(struct kho_object *);
int kho_object_write(struct kho_object *, const char *, size_t);
int kho_object_commit(struct kho_object *, struct kho_object_info **);
int kho_object_read(struct kho_object *, uint64_t, uint64_t, char *, size_t);
int kho_object_stat(struct kho_object *, struct kho_object_info **);
int kho_object_delete(struct kho_object *);
int kho_object_list(struct kho_object *, struct kho_object_info **);
void kho_object_cancel(struct kho_object *);
const char *kho_object_detail(struct kho_object *);
""")

REQUEST = ffi.typeof("struct kho_request *")
ITEM = ffi.typeof("struct kho_item *")
ITEMS = ffi.typeof("struct kho_item[]")
COMPLETIONS = ffi.typeof("struct kho_completion[]")
CHARS = ffi.typeof("char[]")

# The version, key_len, value_len, hash and expires_s of a struct kho_result.
# One unpack costs much less than reading these members through cffi.
RESULT = struct.Struct(
    "8x QI0Q {0}xN {0}xN 16s 64x {0}x I".format(ffi.sizeof("char *"))
)
# The status, version, key, key_len, value, value_len, hash, expires_s and
# deleted. This format covers the whole struct, so that one pass can unpack all
# results of a batch or a page.
WHOLE_RESULT = struct.Struct(
    "i4x QI0Q PN PN 16s 64x {0}x Ii 0Q24x".format(ffi.sizeof("char *"))
)
assert WHOLE_RESULT.size == ffi.sizeof("struct kho_result")

OP_PUT = 1
OP_DEL = 2
OP_APPEND = 3
OP_GET = 4
OP_STAT = 5
OP_LIST = 6
OP_SCAN = 7
OP_FLUSH = 8
OP_CONNECT = 9
OP_COLLECTION_CREATE = 10
OP_COLLECTIONS = 11
OP_COUNTERS = 12
OP_FEED = 14
OP_LIST_GROUP = 15
OP_ERASE = 16
OP_ERASE_GROUPS = 17
OP_RECEIPT_ADVANCE = 18

REQUEST_WITH_VALUES = 1
REQUEST_PRIVATE = 4
REQUEST_KEPT_EXPIRY = 8
REQUEST_DISK_ORDER = 32
REQUEST_ORDERED = 64
REQUEST_REVERSE = 128
REQUEST_OBJECTS = 256
REQUEST_RESOLVE = 512
REQUEST_ACCEPT_ABSENT = 1024
REQUEST_WAIT = 2048
QUEUE_WAITING = 1
IN_DOUBT = 2

ALWAYS = 0
IF_VERSION = 1
IF_ABSENT = 2

COLLECTION_ORDINARY = 0
COLLECTION_LEDGER = 2
COLLECTION_LIVE = 0
COLLECTION_MIRRORED = 3

COMPRESSION_LZ4 = 0
COMPRESSION_ZSTD = 1

FEED_FROM_START = 0
FEED_FROM_NOW = 1

EVENT_INFO = 1
EVENT_WARNING = 2

ENOTFOUND = -1001
EDEADLINE = -1003
EINDOUBT = -1004
ENOCOLLECTION = -1010
ECOLLECTIONEXISTS = -1011
EBUSY = -1030
ECANCELED = -1031
ECLOSED = -1032
ETOKEN = -1035
EDENIED = -1039
ECHANGED = -1071
ENOTAPPLIED = -1077
EFORKED = -1140

KEY_MAX = 1024
VALUE_MAX = 16 << 20
BATCH_MAX = 65_536
DEADLINE_MAX_MS = 86_400_000
CURSOR_SIZE = 16
FEED_CURSOR_SIZE = 48
TOKEN_SIZE = 64


@functools.cache
def library() -> Any:
    """Return libkho, or raise OSError if it cannot be loaded."""
    check_system()

    bundled = os.path.join(os.path.dirname(__file__), "lib", "libkho.so.1")
    default = bundled if os.path.exists(bundled) else "libkho.so.1"
    path = os.environ.get("KHO_LIBRARY") or default
    try:
        # The library is never unloaded, because its threads may still run
        # while the interpreter exits.
        lib = ffi.dlopen(path, os.RTLD_NOW | os.RTLD_NODELETE)

        # cffi resolves symbols lazily. Touch them all, so that an outdated
        # library fails here.
        for name in dir(lib):
            getattr(lib, name)
    except (OSError, AttributeError) as error:
        # cffi appends a remark about its other ways of finding a library.
        cause = str(error).partition(".  Additionally")[0]
        if isinstance(error, AttributeError):
            cause = f"it is too old: {cause}"

        if diagnosis := diagnose(path, cause):
            reason, remedy = diagnosis
            raise OSError(
                f"cannot load libkho: {reason} ({cause}). {remedy}."
            ) from None

        if os.environ.get("KHO_LIBRARY"):
            remedy = "KHO_LIBRARY names this file, so correct or unset it"
        elif path == bundled:
            remedy = (
                "The package's own copy does not work here, so set KHO_LIBRARY "
                "to a libkho.so.1 that was built for this system"
            )
        else:
            remedy = (
                "Install or upgrade the Debian package libkho1, or install kho "
                "from source as its node/doc/install.md describes, or set "
                "KHO_LIBRARY to the path of libkho.so.1"
            )
        raise OSError(f"cannot load libkho ({cause}). {remedy}.") from None
    return lib


def from_c_string(pointer: CData) -> str:
    """Copy a C string. NULL becomes the empty string."""
    return str(ffi.string(pointer), "utf-8", "replace") if pointer else ""


def to_c_string(text: str, what: str) -> CData:
    """Copy `text` into a C string. `what` names it in errors."""
    if not isinstance(text, str):
        raise TypeError(f"{what} must be str, not {type(text).__name__}")
    if "\0" in text:
        raise ValueError(f"{what} must not contain a zero byte")
    return ffi.new(CHARS, text.encode())
