/* object.h: streams objects, which are files of up to 64 GiB, to and from a collection that has the
 * setting `objects`. They are the objects that kho-s3 and the command line show.
 *
 *     const struct kho_object_request request = {.collection = "scans", .name = "42/birth.pdf"};
 *     kho_object_open(kho_blocking_queue(client), &request, &object);
 *     while (there is data)
 *         kho_object_write(object, bytes, len);
 *     status = kho_object_commit(object, &info);    // it also reports a failed write
 *     kho_object_close(object);
 *
 * A handle serves one task: writing, reading, deleting or listing. Calls for a second task return
 * -EINVAL. The calls block. One thread at a time may use a handle, and any number of handles may
 * share a queue. A transfer needs about 10 MiB, in addition to the writes that the client retains
 * for a lagging replica (options.h).
 *
 * Each call can fail like a get or a put (kho.h), and with KHO_ERECORDS or KHO_EOBJECTNAME. After
 * KHO_EINDOUBT, a commit or a deletion may have taken effect. It has no token, so examine the
 * object or repeat the task. After any other error, it has had no effect.
 *
 * If an object is locked (kho.h), its deletion fails with KHO_ELOCKED, and so does a write of other
 * data or metadata. A write of the same succeeds, and stores nothing. */
#ifndef KHO_OBJECT_H
#define KHO_OBJECT_H

#include <kho/queue.h>

#ifdef __cplusplus
extern "C" {
#endif

struct kho_object;

/* Zero it, then set what applies. */
struct kho_object_request {
    const char *collection;
    /* 1 to 980 bytes of UTF-8. For a listing, it names the group as for kho_list_group, and NULL
     * selects the whole collection. */
    const char *name;
    const char *actor; /* as in struct kho_request */
    /* NULL, or a writer's metadata: a name, its value, the next name and so on, and then NULL. It
     * has at most 8 KiB. Names are those of HTTP headers, and are stored in lower case. S3 shows
     * content-type, content-disposition, content-encoding, content-language, cache-control and
     * expires under these names, and all others with the prefix "x-amz-meta-". */
    const char *const *metadata;
    /* The condition of a commit or a deletion, which otherwise fails with KHO_ECHANGED. */
    const char *if_etag;  /* NULL, or the ETag that the current object must have */
    int if_absent;        /* 1 if the name must be free */
    uint32_t expires_s;   /* as in struct kho_item */
    uint32_t deadline_ms; /* of each request to the nodes; 0 selects the option deadline_ms */
    uint64_t reserved[4];
};

/* The properties of an object. They belong to the handle, and are valid until its next call. Later
 * releases may append members. */
struct kho_object_info {
    const char *name;
    const char *etag;            /* as in S3, without quotes; metadata does not affect it */
    const char *const *metadata; /* as in the request, but never NULL */
    uint64_t size;               /* in bytes */
    uint64_t time_ms;            /* when it was written, since 1970 and by the writer's clock */
    uint32_t expires_s;
};

/* Creates a handle, without any I/O. The request is copied, and the queue is borrowed until
 * kho_object_close. Returns 0, -ENOMEM, KHO_EMETADATA, or -EINVAL, for example for two conditions.
 */
KHO_API int kho_object_open(struct kho_queue *queue, const struct kho_object_request *request,
                            struct kho_object **ret_object);
/* Frees a handle. It first tries to delete the data that was written but not committed. The repair
 * daemon deletes what remains of that after seven days. NULL is allowed.
 *
 * If it discards data although no write has failed, the queue gets the event "object_discarded"
 * (observe.h). To discard data on purpose, call kho_object_cancel first. */
KHO_API void kho_object_close(struct kho_object *object);

/* Appends bytes to the new object, which stays invisible. They are sent while the caller continues,
 * so an error may belong to earlier bytes. An error is final. Returns 0, KHO_EOBJECTSIZE, -EINVAL
 * if the expiry time has passed, or KHO_ENOUPLOAD if the name was erased meanwhile. If the
 * condition is false from the start, nothing is stored, and the commit reports that. */
KHO_API int kho_object_write(struct kho_object *object, const void *bytes, size_t len);
/* Atomically creates or replaces the object with all that was written. `ret_info` may be NULL.
 * Returns 0, KHO_ECHANGED or an error of kho_object_write. */
KHO_API int kho_object_commit(struct kho_object *object, const struct kho_object_info **ret_info);

/* Copies up to `capacity` bytes from `offset` to `buffer`. `end` is the end of the range that the
 * caller is going to read, or UINT64_MAX. While the reads are sequential, the handle fetches
 * ahead within that range. It keeps up to 8 MiB of recent data, so returning there costs nothing.
 *
 * The first call selects the current version, even if `capacity` is 0, and all later calls read
 * that version. It stays readable for an hour after it has been replaced or deleted.
 *
 * Returns the number of bytes, which is at most 1 MiB, and 0 at the end of the range or the object.
 * Unlike pread, it can return fewer bytes than `capacity` before the end. Errors include
 * KHO_ENOTFOUND, KHO_EOBJECTHEAD and KHO_EOBJECTCHUNK. A failed call may be repeated. */
KHO_API int kho_object_read(struct kho_object *object, uint64_t offset, uint64_t end, void *buffer,
                            size_t capacity);
/* Describes the version that the handle is reading, or else the current one. The latter needs the
 * right `read`, but the audit log shows a look-up. Returns 0, KHO_ENOTFOUND or KHO_EOBJECTHEAD. */
KHO_API int kho_object_stat(struct kho_object *object, const struct kho_object_info **ret_info);
/* Deletes the object. Deleting an absent one succeeds. Returns 0 or KHO_ECHANGED. */
KHO_API int kho_object_delete(struct kho_object *object);
/* Gets the next object of a listing. A group needs the right `group` or `list`, and is listed in
 * the order of its names. A whole collection needs `list`, and is listed in any order. An object
 * that exists throughout appears exactly once. A record that is no valid object has an empty ETag.
 *
 * Returns 1, or 0 at the end, or KHO_ENOGROUPS for a group in a collection without a separator. A
 * failed call may be repeated, and skips nothing. */
KHO_API int kho_object_list(struct kho_object *object, const struct kho_object_info **ret_info);

/* Makes the handle's requests to the nodes fail with KHO_ECANCELED, now and later. A running commit
 * or deletion may instead succeed or be in doubt. Any thread may call this until the handle is
 * being closed. */
KHO_API void kho_object_cancel(struct kho_object *object);
/* Returns the cause of the latest failure as text for people, which may be empty. It is valid until
 * the handle's next call. */
KHO_API const char *kho_object_detail(const struct kho_object *object);

#ifdef __cplusplus
}
#endif

#endif
