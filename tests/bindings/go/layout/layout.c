/* layout.c: compiles only if the Go module's abi.h agrees with libkho's headers. */
#include <abi.h>
#include <kho/object.h>

#define CONSTANT(name) _Static_assert((int)ABI_##name == (int)KHO_##name, #name " differs")
#define SIZE(type)                                                                                 \
    _Static_assert(sizeof(struct abi_##type) == sizeof(struct kho_##type), #type " differs")
#define MEMBER(type, name)                                                                         \
    _Static_assert(offsetof(struct abi_##type, name) == offsetof(struct kho_##type, name) &&       \
                       sizeof((struct abi_##type){0}.name) == sizeof((struct kho_##type){0}.name), \
                   #type "." #name " differs")

CONSTANT(OP_PUT);
CONSTANT(OP_DEL);
CONSTANT(OP_APPEND);
CONSTANT(OP_GET);
CONSTANT(OP_STAT);
CONSTANT(OP_LIST);
CONSTANT(OP_SCAN);
CONSTANT(OP_FLUSH);
CONSTANT(OP_CONNECT);
CONSTANT(OP_COLLECTION_CREATE);
CONSTANT(OP_COLLECTIONS);
CONSTANT(OP_COUNTERS);
CONSTANT(OP_EVENT);
CONSTANT(OP_FEED);
CONSTANT(OP_LIST_GROUP);
CONSTANT(OP_ERASE);
CONSTANT(OP_ERASE_GROUPS);
CONSTANT(OP_RECEIPT_ADVANCE);
CONSTANT(REQUEST_KEPT_EXPIRY);
CONSTANT(REQUEST_OBJECTS);
CONSTANT(REQUEST_RESOLVE);
CONSTANT(REQUEST_ACCEPT_ABSENT);
CONSTANT(REQUEST_DISK_ORDER);
CONSTANT(REQUEST_ORDERED);
CONSTANT(REQUEST_REVERSE);
CONSTANT(IF_VERSION);
CONSTANT(IF_ABSENT);
CONSTANT(COMPRESSION_LZ4);
CONSTANT(COMPRESSION_ZSTD);
CONSTANT(FEED_FROM_START);
CONSTANT(FEED_FROM_NOW);
CONSTANT(REQUEST_WITH_VALUES);
CONSTANT(IN_DOUBT);
CONSTANT(KEY_MAX);
CONSTANT(VALUE_MAX);
CONSTANT(BATCH_MAX);
CONSTANT(DEADLINE_MAX_MS);
CONSTANT(EVENT_INFO);
CONSTANT(EVENT_WARNING);
CONSTANT(EVENT_ERROR);
CONSTANT(CLASS_NOT_FOUND);
CONSTANT(CLASS_INVALID);
CONSTANT(CLASS_CONFLICT);
CONSTANT(CLASS_TRANSIENT);
CONSTANT(CLASS_UNAVAILABLE);
CONSTANT(CLASS_IN_DOUBT);
CONSTANT(CLASS_UNDECIDABLE);
CONSTANT(CLASS_CANCELED);
CONSTANT(CLASS_DENIED);
CONSTANT(CLASS_BLOCKED);
CONSTANT(CLASS_MISCONFIGURED);
CONSTANT(CLASS_DAMAGED);
CONSTANT(CLASS_OTHER);
CONSTANT(ENOTFOUND);
CONSTANT(EUNAVAILABLE);
CONSTANT(EDEADLINE);
CONSTANT(EINDOUBT);
CONSTANT(EDAMAGED);
CONSTANT(EKEYSIZE);
CONSTANT(EVALUESIZE);
CONSTANT(ECOLLECTIONNAME);
CONSTANT(ENOCOLLECTION);
CONSTANT(ECOLLECTIONEXISTS);
CONSTANT(ECONFLICT);
CONSTANT(EBUSY);
CONSTANT(ECANCELED);
CONSTANT(ECLOSED);
CONSTANT(ETOKEN);
CONSTANT(EDENIED);
CONSTANT(ECERTFILES);
CONSTANT(ECERTEXPIRED);
CONSTANT(ECERTISSUER);
CONSTANT(ECERTNAME);
CONSTANT(ECERTREVOKED);
CONSTANT(ENODEEXPIRED);
CONSTANT(ENODEISSUER);
CONSTANT(ENODENAME);
CONSTANT(EPLAINTEXT);
CONSTANT(ENOTLS);
CONSTANT(ETLS);
CONSTANT(EUNSIGNED);
CONSTANT(EQUOTA);
CONSTANT(EAUDIT);
CONSTANT(EHELD);
CONSTANT(ELOCKED);
CONSTANT(ECHANGED);
CONSTANT(ECURSOR);
CONSTANT(EUNDECIDABLE);
CONSTANT(ENOEXPIRY);
CONSTANT(ENOTAPPLIED);

SIZE(feed_cursor);

SIZE(version);
MEMBER(version, counter);
MEMBER(version, writer);

SIZE(item);
MEMBER(item, key);
MEMBER(item, key_len);
MEMBER(item, value);
MEMBER(item, value_len);
MEMBER(item, token);
MEMBER(item, condition);
MEMBER(item, expires_s);
MEMBER(item, version);
MEMBER(item, reserved);

SIZE(result);
MEMBER(result, status);
MEMBER(result, outcome);
MEMBER(result, version);
MEMBER(result, key);
MEMBER(result, key_len);
MEMBER(result, value);
MEMBER(result, value_len);
MEMBER(result, hash);
MEMBER(result, token);
MEMBER(result, detail);
MEMBER(result, expires_s);
MEMBER(result, deleted);
MEMBER(result, reserved);

CONSTANT(COLLECTION_ORDINARY);
CONSTANT(COLLECTION_LIVE);
CONSTANT(COLLECTION_MIRRORED);
SIZE(collection_info);
MEMBER(collection_info, objects);
MEMBER(collection_info, name);
MEMBER(collection_info, id);
MEMBER(collection_info, replicas);
MEMBER(collection_info, separator);
MEMBER(collection_info, retention_s);
MEMBER(collection_info, keep_deletes_s);
MEMBER(collection_info, expiry);
MEMBER(collection_info, compression);
MEMBER(collection_info, quota_bytes);
MEMBER(collection_info, unaudited);
MEMBER(collection_info, kind);
MEMBER(collection_info, state);
MEMBER(collection_info, dataset);
MEMBER(collection_info, locked_for_s);

SIZE(counter);
MEMBER(counter, name);
MEMBER(counter, value);

SIZE(event);
MEMBER(event, time_ms);
MEMBER(event, level);
MEMBER(event, error);
MEMBER(event, code);
MEMBER(event, node);
MEMBER(event, message);

SIZE(request);
MEMBER(request, tag);
MEMBER(request, operation);
MEMBER(request, flags);
MEMBER(request, deadline_ms);
MEMBER(request, replicas);
MEMBER(request, collection);
MEMBER(request, items);
MEMBER(request, count);
MEMBER(request, cursor);
MEMBER(request, scan);
MEMBER(request, separator);
MEMBER(request, feed_cursor);
MEMBER(request, expiry);
MEMBER(request, retention_s);
MEMBER(request, keep_deletes_s);
MEMBER(request, part);
MEMBER(request, parts);
MEMBER(request, quota_bytes);
MEMBER(request, unaudited);
MEMBER(request, compression);
MEMBER(request, actor);
MEMBER(request, locked_for_s);
MEMBER(request, reserved);

SIZE(completion);
MEMBER(completion, tag);
MEMBER(completion, operation);
MEMBER(completion, status);
MEMBER(completion, count);
MEMBER(completion, records);
MEMBER(completion, detail);
MEMBER(completion, next);
MEMBER(completion, done);
MEMBER(completion, memory);
MEMBER(completion, feed_cursor);
MEMBER(completion, reserved);

SIZE(object_request);
MEMBER(object_request, collection);
MEMBER(object_request, name);
MEMBER(object_request, actor);
MEMBER(object_request, metadata);
MEMBER(object_request, if_etag);
MEMBER(object_request, if_absent);
MEMBER(object_request, expires_s);
MEMBER(object_request, deadline_ms);

SIZE(object_info);
MEMBER(object_info, name);
MEMBER(object_info, etag);
MEMBER(object_info, metadata);
MEMBER(object_info, size);
MEMBER(object_info, time_ms);
MEMBER(object_info, expires_s);
