/* options.h: the options of a client.
 *
 * Options are named strings on an opaque object. A new option therefore changes neither the ABI nor
 * any binding. Numbers are decimal. A size may have a unit, as in "64M" (powers of 1,024).
 *
 * cluster (required)
 *     The seed addresses, "HOST:PORT,HOST:PORT". One reachable seed is enough.
 * cluster_id
 *     The expected cluster id, as 32 hexadecimal digits. The client rejects a seed of another
 *     cluster with KHO_ECLUSTER, so a reassigned address cannot make a service use the wrong
 *     cluster. By default, the client uses the cluster of the first seed that responds.
 * certs
 *     The directory with this client's cert.pem, key.pem and ca.pem. The client then uses only TLS,
 *     and accepts only a map that an admin has signed. kho_options_set reads the files, and fails
 *     if they are unusable. A client reloads them within a second of a change, and keeps the old
 *     ones if the new ones are invalid.
 * purpose (at most 48 printable ASCII characters, without spaces)
 *     Why this client accesses records. Only the grants with this purpose then apply. By default,
 *     all grants of the service apply.
 * actor (at most 255 bytes of UTF-8, without control characters)
 *     The official and the case that the audit log records for calls which name no actor of their
 *     own (kho_set_actor). By default, there is none.
 * deadline_ms (1 to 86,400,000; default 10,000)
 *     The deadline of calls whose own deadline is 0.
 * unavailable_after_ms (1 to 86,400,000; default 2,000)
 *     Calls fail with KHO_EUNAVAILABLE if a majority of the replicas has not responded for this
 *     long and fresh connection attempts have failed. A busy node counts as responding. If a
 *     majority accepts connections but hangs, calls wait until their deadline instead.
 * hedge_ms (1 to 86,400,000, or "off"; default 50)
 *     A read first queries only a quorum of the replicas. If a request takes longer than the recent
 *     99th percentile (at least 1 ms), the client hedges: it also sends the request to another
 *     replica. At most 5 % of the reads are hedged in this way. hedge_ms is the longest delay, and
 *     applies until the latency is known. If a node is silent for hedge_ms, all reads that wait for
 *     it are hedged. Otherwise, a read gets ten times hedge_ms if it is for an object's data, or if
 *     its collection has recently returned a value above 256 KiB. With "off", reads query all
 *     replicas from the start.
 *     If most replicas take longer than hedge_ms, as in an overload or on a slow link, the client
 *     hedges only after twice their response time.
 * inflight_bytes_max (a size; default 64M)
 *     The limit on the bytes of keys and values in calls that are in flight. Values that are read
 *     do not count, so a batch of gets needs memory for all values that it finds. A completion
 *     queue and a blocking client also count about 400 bytes per record. The limit applies
 *     separately to deletes and erasures, so that they can pass the calls of other keys.
 * retained_bytes_max (a size; default 64M)
 *     The limit on the bytes of acknowledged writes that the client retains for lagging replicas.
 *     Beyond it, the client stops sending the oldest of those writes to the lagging replicas, and
 *     repair copies them later. The newest call is retained even if it alone exceeds the limit.
 *     Only keys and values count. Their bookkeeping has a limit of its own, which is four times as
 *     large, and at least 4 MiB.
 * linger_ms (1 to 86,400,000)
 *     A closing client stops sending retained writes to lagging replicas after this long. By
 *     default, it sends each until its deadline, unless the replica is down (kho_close).
 * bulk_rate (a size of at least 64K, or "unlimited")
 *     For programs that copy much data, and must finish over a slow link. The client sends and
 *     receives this many bytes per second on average, to and from all replicas together. A call
 *     that reads or writes records then outlasts its deadline, by up to an hour, until the client
 *     has transferred no data for deadline_ms. By default, there is no limit, and deadlines are
 *     fixed.
 * copy_into_live ("on" or "off"; default "on")
 *     With "off", writes with KHO_IF_NEWER end with KHO_ECOLLECTIONGONE once their collection is
 *     LIVE. A program that fills a copy then cannot change it after a promotion, however long that
 *     program was paused.
 * compress_min (a size up to 16M, or "off"; default 8000)
 *     A put compresses each value of at least this many bytes, once for all replicas, if that saves
 *     at least an eighth of its size. This takes about 1 ms per MiB of the client's time. Readers
 *     receive the original bytes. Independently, values below 8,000 bytes are compressed together
 *     if several are waiting to be sent.
 * zone (at most 32 printable ASCII characters, without spaces)
 *     The zone in which this client runs, named as in the cluster map. Reads prefer the replicas in
 *     this zone unless they are slow, and still need a quorum. By default, reads rotate among all
 *     replicas.
 * relay ("on", "off", or the absolute path of kho-relay; default "off")
 *     For services with many worker processes. A completion queue or a blocking client then sends
 *     its calls to the *host relay*, a process that runs one client for all such workers that have
 *     the same user id, cgroup, priority, CPU set, resource limits, release, certificate and other
 *     options. The first worker starts the relay, which exits 10 s after the last has closed. A
 *     worker runs its own client if no relay works. It also does so if it has a limit on address
 *     space or data, a hard limit on CPU time, a hard limit below 256 open files, or a limit on
 *     the file size below about 20 MiB, because one relay does the work of all workers.
 *     "on" runs kho/kho-relay in the directory of libkho.so, or, with the static library, in the
 *     directory for which that was configured. kho_open and a client with bulk_rate never use a
 *     relay. queue.h lists what differs with one.
 * polling ("on" or "off"; default "off")
 *     For a completion queue whose program polls kho_queue_fd in an event loop. With "on",
 *     kho_queue_submit itself sends a small request if no other is in flight, and kho_queue_take
 *     receives the responses to such a read. If the program does not call it within 10 ms, the
 *     queue's thread takes over. The option has no effect together with relay or etcd.
 * etcd
 *     The addresses of the etcd members, "http://HOST:PORT,https://HOST:PORT". One reachable member
 *     is enough. An address without a scheme has the default port 2379, and uses https if a PEM
 *     file is given. If etcd is the map authority (node/doc/configuration.md), calls that change
 * the cluster map need this option. Reads and writes never do: they continue under the current map
 *     while etcd is unreachable. A client with this option also watches etcd, and pushes each new
 *     map to the nodes that are behind. libkho loads libcurl.so.4 only for such a client. If that
 *     is impossible, opening the client fails with KHO_ENOLIBCURL. With libcurl before 7.84, a
 *     program that uses libcurl itself must call curl_global_init() before it starts a thread or
 *     opens a client.
 * etcd_user, etcd_password
 *     The credentials for etcd. By default, the client does not authenticate.
 * etcd_ca, etcd_cert, etcd_key
 *     PEM files for https. By default, the client uses the system's CAs and no certificate. */
#ifndef KHO_OPTIONS_H
#define KHO_OPTIONS_H

#include <stddef.h>

#include <kho/error.h>

#ifdef __cplusplus
extern "C" {
#endif

/* A set of options. One thread at a time may use it. A client copies it when it opens. */
struct kho_options;

/* Creates options with the default values, or returns NULL if memory runs out. The caller frees
 * them with kho_options_destroy. The caller need not check for NULL: the functions that set an
 * option or open a client return -ENOMEM for it. */
KHO_API struct kho_options *kho_options_create(void);
/* Frees the options. NULL is allowed. */
KHO_API void kho_options_destroy(struct kho_options *options);

/* Sets an option to a copy of `value`, or to its default if `value` is NULL. Returns 0, -ENOMEM,
 * or -EINVAL for an unknown name or an invalid value. For `certs`, it can also return
 * KHO_ECERTFILES, KHO_ECERTEXPIRED, KHO_ECERTISSUER or KHO_ECERTNAME.
 *
 * The options remember the first error, and opening a client with them returns it. A program may
 * therefore set several options and check only the open call. */
KHO_API int kho_options_set(struct kho_options *options, const char *name, const char *value);
/* Sets the options cluster, certs and relay, unless they are set already, from the environment
 * variables KHO_CLUSTER, KHO_CERTS and KHO_RELAY. An empty variable counts as unset. Returns like
 * kho_options_set, and -EINVAL if the cluster is still unknown. */
KHO_API int kho_options_use_environment(struct kho_options *options);
/* Returns a sentence that explains why no client can be opened with these options, or NULL if one
 * can. The sentence names the option and the remedy, and is valid until the options change. */
KHO_API const char *kho_options_error(const struct kho_options *options);

#ifdef __cplusplus
}
#endif

#endif
