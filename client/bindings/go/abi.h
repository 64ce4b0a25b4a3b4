/* abi.h: the types and constants of libkho that this module uses.
 *
 * They are declared here so that a program builds without libkho's headers. "abi_" takes the place
 * of "kho_", and include/kho/ documents the members. tests/bindings/go/layout/ verifies that both
 * sets of declarations agree. */
#ifndef KHO_GO_ABI_H
#define KHO_GO_ABI_H

#include <stddef.h>
#include <stdint.h>

enum {
    ABI_OP_PUT = 1,
    ABI_OP_DEL = 2,
    ABI_OP_APPEND = 3,
    ABI_OP_GET = 4,
    ABI_OP_STAT = 5,
    ABI_OP_LIST = 6,
    ABI_OP_SCAN = 7,
    ABI_OP_FLUSH = 8,
    ABI_OP_CONNECT = 9,
    ABI_OP_COLLECTION_CREATE = 10,
    ABI_OP_COLLECTIONS = 11,
    ABI_OP_COUNTERS = 12,
    ABI_OP_EVENT = 13,
    ABI_OP_FEED = 14,
    ABI_OP_LIST_GROUP = 15,
    ABI_OP_ERASE = 16,
    ABI_OP_ERASE_GROUPS = 17,
    ABI_OP_RECEIPT_ADVANCE = 18,

    ABI_IF_VERSION = 1,
    ABI_IF_ABSENT = 2,
    ABI_COMPRESSION_LZ4 = 0,
    ABI_COMPRESSION_ZSTD = 1,
    ABI_FEED_FROM_START = 0,
    ABI_FEED_FROM_NOW = 1,

    ABI_REQUEST_WITH_VALUES = 1,
    ABI_REQUEST_KEPT_EXPIRY = 8,
    ABI_REQUEST_OBJECTS = 256,
    ABI_REQUEST_RESOLVE = 512,
    ABI_REQUEST_ACCEPT_ABSENT = 1024,
    ABI_REQUEST_DISK_ORDER = 32,
    ABI_REQUEST_ORDERED = 64,
    ABI_REQUEST_REVERSE = 128,
    ABI_IN_DOUBT = 2,
    ABI_KEY_MAX = 1024,
    ABI_VALUE_MAX = 16 << 20,
    ABI_BATCH_MAX = 65536,
    ABI_DEADLINE_MAX_MS = 86400000,

    ABI_EVENT_INFO = 1,
    ABI_EVENT_WARNING = 2,
    ABI_EVENT_ERROR = 3,

    ABI_CLASS_NOT_FOUND = 1,
    ABI_CLASS_INVALID = 2,
    ABI_CLASS_CONFLICT = 3,
    ABI_CLASS_TRANSIENT = 4,
    ABI_CLASS_UNAVAILABLE = 5,
    ABI_CLASS_IN_DOUBT = 6,
    ABI_CLASS_UNDECIDABLE = 7,
    ABI_CLASS_CANCELED = 8,
    ABI_CLASS_DENIED = 9,
    ABI_CLASS_BLOCKED = 10,
    ABI_CLASS_MISCONFIGURED = 11,
    ABI_CLASS_DAMAGED = 12,
    ABI_CLASS_OTHER = 13,

    ABI_ENOTFOUND = -1001,
    ABI_EUNAVAILABLE = -1002,
    ABI_EDEADLINE = -1003,
    ABI_EINDOUBT = -1004,
    ABI_EDAMAGED = -1005,
    ABI_EKEYSIZE = -1007,
    ABI_EVALUESIZE = -1008,
    ABI_ECOLLECTIONNAME = -1009,
    ABI_ENOCOLLECTION = -1010,
    ABI_ECOLLECTIONEXISTS = -1011,
    ABI_ECONFLICT = -1025,
    ABI_EBUSY = -1030,
    ABI_ECANCELED = -1031,
    ABI_ECLOSED = -1032,
    ABI_ETOKEN = -1035,
    ABI_ECHANGED = -1071,
    ABI_ECURSOR = -1073,
    ABI_EUNDECIDABLE = -1075,
    ABI_ENOEXPIRY = -1076,
    ABI_ENOTAPPLIED = -1077,
    ABI_EDENIED = -1039,
    ABI_ECERTFILES = -1078,
    ABI_ECERTEXPIRED = -1079,
    ABI_ECERTISSUER = -1080,
    ABI_ECERTNAME = -1081,
    ABI_ECERTREVOKED = -1082,
    ABI_ENODEEXPIRED = -1083,
    ABI_ENODEISSUER = -1084,
    ABI_ENODENAME = -1085,
    ABI_EPLAINTEXT = -1086,
    ABI_ENOTLS = -1087,
    ABI_ETLS = -1088,
    ABI_EUNSIGNED = -1090,
    ABI_EQUOTA = -1091,
    ABI_EAUDIT = -1092,
    ABI_EHELD = -1095,
    ABI_ELOCKED = -1098
};

struct abi_options;
struct abi_queue;

struct abi_version {
    uint64_t counter;
    uint32_t writer;
};

struct abi_feed_cursor {
    uint8_t bytes[48];
};

struct abi_item {
    const void *key;
    size_t key_len;
    const void *value;
    size_t value_len;
    const void *token;
    int condition;
    uint32_t expires_s;
    struct abi_version version;
    uint64_t reserved[4];
};

struct abi_result {
    int status;
    int outcome;
    struct abi_version version;
    const void *key;
    size_t key_len;
    const void *value;
    size_t value_len;
    uint8_t hash[16];
    uint8_t token[64];
    const char *detail;
    uint32_t expires_s;
    int deleted;
    uint64_t reserved[3];
};

enum { ABI_COLLECTION_ORDINARY = 0, ABI_COLLECTION_LIVE = 0, ABI_COLLECTION_MIRRORED = 3 };

struct abi_collection_info {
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
    uint64_t reserved[3];
};

struct abi_counter {
    char name[72];
    uint64_t value;
};

struct abi_event {
    uint64_t time_ms;
    int level;
    int error;
    char code[32];
    char node[40];
    char message[424];
};

struct abi_request {
    uint64_t tag;
    int operation;
    unsigned flags;
    uint32_t deadline_ms;
    unsigned replicas;
    const char *collection;
    const struct abi_item *items;
    size_t count;
    uint8_t cursor[16];
    uint64_t scan;
    const char *separator;
    const struct abi_feed_cursor *feed_cursor;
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

struct abi_completion {
    uint64_t tag;
    int operation;
    int status;
    size_t count;
    const void *records; /* or collections, counters, an event or a receipt */
    const char *detail;
    uint8_t next[16];
    int done;
    void *memory;
    const struct abi_feed_cursor *feed_cursor;
    uint64_t reserved[2];
};

struct abi_object;

struct abi_object_request {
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

struct abi_object_info {
    const char *name;
    const char *etag;
    char **metadata;
    uint64_t size;
    uint64_t time_ms;
    uint32_t expires_s;
};

#endif
