/* error.h: kho's error codes, their classes and their descriptions.
 *
 * Functions return 0 or a count on success, and a negative code on failure. Kernel errors are
 * passed on as -errno, which is above -1000. kho's own codes are below -1000. kho_strerror()
 * describes a code, and kho_strerror_name() returns its stable name, such as "EDAMAGED".
 * Most programs need not know the codes: kho_error_classify() tells them what to do. */
#ifndef KHO_ERROR_H
#define KHO_ERROR_H

#if defined(__GNUC__)
#define KHO_API __attribute__((visibility("default")))
#else
#define KHO_API
#endif

/* A class groups the codes that a caller handles in the same way. Treat a class that you do not
 * know as KHO_CLASS_OTHER. After a failed write, check its result's `outcome` first: the write may
 * be in doubt even if the class is not KHO_CLASS_IN_DOUBT. */
enum kho_error_class {
    /* The code is not negative, so it is not an error. */
    KHO_CLASS_NONE = 0,
    /* The record or the collection does not exist. Create it, or continue without it. */
    KHO_CLASS_NOT_FOUND = 1,
    /* An argument is invalid. Correct the call. */
    KHO_CLASS_INVALID = 2,
    /* The call assumed a state that does not hold. Read the state again, and make a new call. */
    KHO_CLASS_CONFLICT = 3,
    /* The client is short of a resource, or a concurrent event interrupted the call. Retry soon. */
    KHO_CLASS_TRANSIENT = 4,
    /* Nodes are unreachable or overloaded. Retry with growing pauses. */
    KHO_CLASS_UNAVAILABLE = 5,
    /* The write may be stored. Retry it with its token, and never repeat it as a new write. */
    KHO_CLASS_IN_DOUBT = 6,
    /* Later writes make it impossible to tell whether this write was applied. If it has competed
     * with other writes and none had a condition, a newer one has won, so continue as after a
     * success. Otherwise check the record for your change. */
    KHO_CLASS_UNDECIDABLE = 7,
    /* The program has cancelled the call or closed the client. Stop the work. */
    KHO_CLASS_CANCELED = 8,
    /* A right is missing, or a certificate is refused. Ask an admin for a grant or certificate. */
    KHO_CLASS_DENIED = 9,
    /* A condition such as a full disk, a quota, a legal hold or a lock prevents the call. Retry
       after an admin has resolved it, or the lock has ended. */
    KHO_CLASS_BLOCKED = 10,
    /* An address, a key, a clock or another part of the setup is wrong. Correct what the message
       names. */
    KHO_CLASS_MISCONFIGURED = 11,
    /* Data is corrupt or lost. Repair it, or use another copy. */
    KHO_CLASS_DAMAGED = 12,
    /* The failure is unexpected, and has no general remedy. Report its message. */
    KHO_CLASS_OTHER = 13
};

/* X(name, code, class, description). Codes are sent on the wire, so never renumber one. */
#define KHO_ERRORS(X)                                                                              \
    X(ENOTFOUND, -1001, NOT_FOUND, "no record has this key")                                       \
    X(EUNAVAILABLE, -1002, UNAVAILABLE,                                                            \
      "a majority of the record's replicas is unreachable; check 'kho status'")                    \
    X(EDEADLINE, -1003, UNAVAILABLE,                                                               \
      "the deadline passed before a majority of the replicas responded")                           \
    X(EINDOUBT, -1004, IN_DOUBT,                                                                   \
      "the write may or may not be stored; retry it with its token, which tells whether it was")   \
    X(EDAMAGED, -1005, DAMAGED,                                                                    \
      "the record is damaged on every replica that could be read; run 'kho repair'")               \
    X(EUNKNOWN, -1006, DAMAGED,                                                                    \
      "the replica is damaged and may have lost the record; run 'kho repair'")                     \
    X(EKEYSIZE, -1007, INVALID, "invalid key size: a key must have 1 to 1,024 bytes")              \
    X(EVALUESIZE, -1008, INVALID,                                                                  \
      "the value is too large: the limit is 16 MiB (16,777,216 bytes)")                            \
    X(ECOLLECTIONNAME, -1009, INVALID, "invalid collection name: use 1 to 64 of a-z 0-9 . _ -")    \
    X(ENOCOLLECTION, -1010, NOT_FOUND, "the cluster has no such collection; create or undrop it")  \
    X(ECOLLECTIONEXISTS, -1011, CONFLICT, "a collection with this name already exists")            \
    X(EMALFORMED, -1012, OTHER, "the message or data is malformed")                                \
    X(ECHECKSUM, -1013, DAMAGED, "the data is corrupt: it does not match its checksum")            \
    X(EVERSION, -1014, MISCONFIGURED,                                                              \
      "the node or file is of a release that this program does not work with; upgrade whichever "  \
      "is older, and the nodes first ('kho status' names their release)")                          \
    X(ECLUSTER, -1015, MISCONFIGURED, "the node belongs to another cluster; check its address")    \
    X(EINCARNATION, -1016, MISCONFIGURED,                                                          \
      "the node's data directory is not the one that the cluster map names; if it was "            \
      "reinitialised, run 'kho node readmit NAME'")                                                \
    X(ESHARD, -1017, MISCONFIGURED,                                                                \
      "shard mismatch: the node lacks the requested shard, or a file belongs to another shard")    \
    X(EEPOCHOLD, -1018, TRANSIENT,                                                                 \
      "the request used an outdated cluster map; the response contains the current one")           \
    X(EBEHIND, -1019, TRANSIENT,                                                                   \
      "the node has an older cluster map than the request; retry, because clients send it the "    \
      "new map")                                                                                   \
    X(ENOMAP, -1020, MISCONFIGURED,                                                                \
      "the node has no cluster map yet; if the cluster exists, connect to another of its nodes, "  \
      "and otherwise run 'kho cluster init'")                                                      \
    X(EMAP, -1021, OTHER,                                                                          \
      "the cluster map is invalid, or differs from another map with the same epoch")               \
    X(ENOTREPLICA, -1022, OTHER,                                                                   \
      "the cluster map does not assign the record's partition to this node")                       \
    X(ESTALE, -1023, CONFLICT,                                                                     \
      "the write is too old: its key is absent and its version is at or below the purge "          \
      "watermark; read the key, then write again")                                                 \
    X(EPURGED, -1024, TRANSIENT,                                                                   \
      "tombstones were purged after the source replica was read; read it again")                   \
    X(ECONFLICT, -1025, OTHER, "a different value is already stored under the same version")       \
    X(ETOOFAR, -1026, MISCONFIGURED,                                                               \
      "the version is too far ahead of the node's clock (a day for a write, 100 years for a "      \
      "copy); check the clocks of the nodes")                                                      \
    X(EFULL, -1027, BLOCKED,                                                                       \
      "the node has reached its memory limit and refuses new keys; raise --memory or add nodes")   \
    X(ENOSPACE, -1028, BLOCKED,                                                                    \
      "the node's disk has only its reserved space left; free disk space or add nodes, or if df "  \
      "shows enough, check the thin pool, the quota and the inodes")                               \
    X(EREADONLY, -1029, BLOCKED,                                                                   \
      "the shard is read-only because a disk write failed; check the disk and any thin pool, "     \
      "mount the file system again if necessary, and restart the node")                            \
    X(EBUSY, -1030, TRANSIENT,                                                                     \
      "the client's limit on bytes in flight is reached; retry when calls have completed")         \
    X(ECANCELED, -1031, CANCELED, "the call was cancelled")                                        \
    X(ECLOSED, -1032, CANCELED, "the client is closing or closed")                                 \
    X(EROLLEDBACK, -1033, MISCONFIGURED,                                                           \
      "the node's data directory is older than it was before, so it is a snapshot or an outdated " \
      "copy; 'kho repair' says whether to reinitialise or to salvage it")                          \
    X(ECLOCK, -1034, MISCONFIGURED,                                                                \
      "the write's time is too far behind the replica's purge watermark; check the clocks of "     \
      "the nodes")                                                                                 \
    X(ETOKEN, -1035, INVALID,                                                                      \
      "the retry token belongs to another write or format version; use the same collection, key "  \
      "and value")                                                                                 \
    X(EDAMAGEMARKER, -1036, DAMAGED,                                                               \
      "the node refused to clear the partition's damage marker; run 'kho repair' again")           \
    X(EOVERLAP, -1037, DAMAGED,                                                                    \
      "too many replicas of one partition are damaged; an admin must accept the possible data "    \
      "loss with 'kho cluster accept-loss'")                                                       \
    X(ENOTAUTHORITY, -1038, MISCONFIGURED,                                                         \
      "this node is not the map authority, so it cannot commit map changes")                       \
    X(EDENIED, -1039, DENIED,                                                                      \
      "access denied, because the client lacks a grant or a role that the request needs")          \
    X(ECOLLISION, -1040, DAMAGED,                                                                  \
      "key collision: another key with the same fingerprint was written, and has replaced any "    \
      "record of this key; use a different key")                                                   \
    X(ESTOPPING, -1041, UNAVAILABLE, "the node is stopping; retry later")                          \
    X(EINTERNAL, -1042, OTHER, "internal error: this is a bug in kho")                             \
    X(ETOOLARGE, -1043, MISCONFIGURED,                                                             \
      "the cluster map or message would exceed the largest frame (256 KiB)")                       \
    X(EREBALANCING, -1044, BLOCKED,                                                                \
      "the cluster is still rebalancing; run 'kho repair' to finish")                              \
    X(ECOLLECTIONGONE, -1049, TRANSIENT,                                                           \
      "the collection was dropped or renamed during the call, and another now has its name; try "  \
      "again")                                                                                     \
    X(EETCD, -1050, MISCONFIGURED,                                                                 \
      "etcd is the map authority of this cluster; give its address with --etcd or KHO_ETCD")       \
    X(EETCDMAP, -1051, MISCONFIGURED,                                                              \
      "this is not the etcd that the cluster map names, or its copy of the map is lost or older "  \
      "than the nodes' copy; check --etcd, or see 'kho help cluster set-authority'")               \
    X(EETCDUNREACHABLE, -1052, UNAVAILABLE,                                                        \
      "no etcd member responds; the change may have been committed, so check etcd and retry")      \
    X(EETCDTLS, -1053, MISCONFIGURED,                                                              \
      "TLS with etcd failed: its certificate is not trusted, it requires a client certificate "    \
      "(--etcd-cert and --etcd-key), or a CA, certificate or key file "                            \
      "is invalid")                                                                                \
    X(EAUTHORITYUNREACHABLE, -1054, UNAVAILABLE,                                                   \
      "the authority node, which commits map changes, does not respond at its address in the "     \
      "map; start it, or list its new address among the seeds and run 'kho node set-address "      \
      "--all'; "                                                                                   \
      "if it is permanently lost, see 'kho help cluster set-authority'")                           \
    X(ECONNLIMIT, -1059, UNAVAILABLE,                                                              \
      "all of the node's connections are in use; try again, or raise its --connections")           \
    X(ENODEBUSY, -1060, UNAVAILABLE,                                                               \
      "the node is too busy to accept the request; try again later")                               \
    X(ERESOLVE, -1062, MISCONFIGURED,                                                              \
      "unknown host: the name does not resolve; check its spelling and DNS")                       \
    X(ERESOLVER, -1063, UNAVAILABLE,                                                               \
      "the host name cannot be resolved because no name server responds; check /etc/resolv.conf")  \
    X(ENOTKHO, -1064, MISCONFIGURED,                                                               \
      "the program at this address is not a kho node; check the port")                             \
    X(EADDRESS, -1065, INVALID,                                                                    \
      "the address cannot work from other machines: it is a wildcard, multicast or link-local "    \
      "address, or it mixes loopback with other addresses")                                        \
    X(EMAPLIMIT, -1068, MISCONFIGURED,                                                             \
      "the cluster map breaks a protocol limit; check that the admin's certificate lasts beyond "  \
      "the current map's date, and see the node's log")                                            \
    X(ENOTPURGEABLE, -1069, BLOCKED,                                                               \
      "a tombstone is too recent to be purged or may still shadow an older version; a later "      \
      "repair purges it")                                                                          \
    X(ENOLIBCURL, -1070, MISCONFIGURED,                                                            \
      "the option etcd needs libcurl.so.4 (version 7.76 or later), which cannot be loaded; "       \
      "install the Debian package libcurl4 and restart the program")                               \
    X(ECHANGED, -1071, CONFLICT,                                                                   \
      "the write's condition is false, so nothing was written; read the record again")             \
    X(ECURSOR, -1073, CONFLICT,                                                                    \
      "the feed cursor is damaged, belongs to another collection or format version, or is so old " \
      "that changes may be missing; start again from the beginning")                               \
    X(EPROMISED, -1074, CONFLICT,                                                                  \
      "the replica has promised a higher ballot to another writer; try again")                     \
    X(EUNDECIDABLE, -1075, UNDECIDABLE,                                                            \
      "later writes hide whether this write was applied; among competing plain writes, "           \
      "a newer one has won, and otherwise check the record for your change")                       \
    X(ENOEXPIRY, -1076, INVALID,                                                                   \
      "the collection does not allow expiry times; run 'kho collection set NAME --expiry on'")     \
    X(ENOTAPPLIED, -1077, CONFLICT,                                                                \
      "the write that was in doubt was not applied and never will be; repeat it without the "      \
      "token")                                                                                     \
    X(ECERTFILES, -1078, MISCONFIGURED,                                                            \
      "the certificate directory cannot be used; it needs cert.pem, a matching key.pem and "       \
      "ca.pem")                                                                                    \
    X(ECERTEXPIRED, -1079, DENIED,                                                                 \
      "the certificate has expired or is not valid yet; check the clock, or issue a new one with " \
      "'kho cert issue'")                                                                          \
    X(ECERTISSUER, -1080, DENIED,                                                                  \
      "the nodes do not know the CA of this certificate; use a certificate from the cluster's "    \
      "CA, or finish the CA's rotation by updating ca.pem on the nodes")                           \
    X(ECERTNAME, -1081, DENIED,                                                                    \
      "the certificate has a wrong name; it needs one URI kho://DOMAIN/ROLE/NAME with the "        \
      "cluster's domain and a suitable role")                                                      \
    X(ECERTREVOKED, -1082, DENIED,                                                                 \
      "the certificate is revoked; an admin can issue one with a new key with 'kho cert issue "    \
      "--renew'")                                                                                  \
    X(ENODEEXPIRED, -1083, DENIED,                                                                 \
      "the node's certificate has expired or is not valid yet; check the clock, or renew the "     \
      "certificate on the node")                                                                   \
    X(ENODEISSUER, -1084, DENIED,                                                                  \
      "the node's certificate is from an unknown CA; check that the certificate directory is for " \
      "this cluster, and that its ca.pem is up to date")                                           \
    X(ENODENAME, -1085, DENIED,                                                                    \
      "the certificate at this address has a wrong name or is revoked; the node needs a valid "    \
      "certificate for its own name and domain")                                                   \
    X(EPLAINTEXT, -1086, DENIED,                                                                   \
      "the node is secured and refuses plaintext; name a certificate directory with --certs or "   \
      "the option certs")                                                                          \
    X(ENOTLS, -1087, DENIED,                                                                       \
      "the node has no certificate, and a client with one never uses plaintext; an insecure "      \
      "cluster needs clients without --certs")                                                     \
    X(ETLS, -1088, UNAVAILABLE,                                                                    \
      "the TLS connection failed; both sides need TLS 1.3 and a certificate, and nothing between " \
      "them may alter the traffic")                                                                \
    X(ESIGNATURE, -1089, OTHER,                                                                    \
      "a signature is missing or invalid, so the message may be forged; check the node that sent " \
      "it")                                                                                        \
    X(EUNSIGNED, -1090, DENIED,                                                                    \
      "the cluster map is not signed by a valid admin certificate; in a secured cluster, an "      \
      "admin must run 'kho cluster sign'")                                                         \
    X(EQUOTA, -1091, BLOCKED,                                                                      \
      "the collection's quota is used up; raise it with 'kho collection set NAME --quota SIZE', "  \
      "or delete records, unless 'kho status' says that tombstones have used it up")               \
    X(EAUDIT, -1092, UNAVAILABLE,                                                                  \
      "the node cannot write to its audit log, so it refuses audited requests; see 'kho status', " \
      "and check that 'kho-agent audit' runs and that the disk has space")                         \
    X(EWRONGKEY, -1093, MISCONFIGURED,                                                             \
      "the data is encrypted with a master key that was not supplied; add that key to the source " \
      "that --key-file, --key-credential or --key-command names")                                  \
    X(EKEYSOURCE, -1094, MISCONFIGURED,                                                            \
      "the master keys cannot be read; check --key-file, --key-credential or --key-command")       \
    X(EHELD, -1095, BLOCKED,                                                                       \
      "a legal hold preserves these records until an admin releases it; see 'kho hold ls'")        \
    X(ENOTDELETED, -1096, BLOCKED,                                                                 \
      "a replica does not have the deletion of an erased key yet; run 'kho repair', or wait for "  \
      "the repair daemon")                                                                         \
    X(EOBJECTS, -1097, INVALID,                                                                    \
      "the collection holds objects, not records; use the client's calls for objects")             \
    X(ELOCKED, -1098, BLOCKED,                                                                     \
      "the collection is locked, so a record cannot be replaced, deleted or erased before its "    \
      "lock ends; store a correction under another key, and see 'kho collection ls'")              \
    X(ENOGROUPS, -1100, INVALID,                                                                   \
      "the collection has no separator, so it has no groups; list all of it, or copy it into a "   \
      "collection that was created with --separator")                                              \
    X(ERECEIPT, -1110, DAMAGED,                                                                    \
      "the receipt is damaged, edited or forged; use another copy, or run 'kho erase' again")      \
    X(ERECORDS, -1120, INVALID,                                                                    \
      "the collection holds records, not objects; use the client's calls for records")             \
    X(EOBJECTNAME, -1121, INVALID, "invalid object name: use 1 to 980 bytes of UTF-8")             \
    X(EOBJECTSIZE, -1122, INVALID, "the object is too large: the limit is 64 GiB")                 \
    X(EMETADATA, -1123, INVALID,                                                                   \
      "invalid metadata: use at most 8 KiB, ASCII names without spaces or colons, and no control " \
      "characters")                                                                                \
    X(EOBJECTHEAD, -1124, DAMAGED,                                                                 \
      "the record is not an object of this format; a program has written it directly, so replace " \
      "or delete it")                                                                              \
    X(EOBJECTCHUNK, -1125, DAMAGED,                                                                \
      "a part of the object is missing; if it was not just replaced, deleted or erased, restore "  \
      "it from a backup")                                                                          \
    X(ENOUPLOAD, -1126, CONFLICT, "the upload was completed, aborted or erased; begin a new one")  \
    X(EETCDREFUSED, -1130, MISCONFIGURED,                                                          \
      "etcd refuses the request; check that its JSON gateway is enabled (enable-grpc-gateway), "   \
      "that 'etcdctl alarm list' is empty, and that --etcd-user is set only if etcd has users")    \
    X(EFORKED, -1140, INVALID,                                                                     \
      "this process was forked after the client was opened; open a new client in each child "      \
      "process")                                                                                   \
    X(EFEATURE, -1150, MISCONFIGURED,                                                              \
      "the cluster or file has a feature of a later release of kho; upgrade this program")

enum kho_error {
#define KHO_ERROR_ENUM(name, code, error_class, sentence) KHO_##name = (code),
    KHO_ERRORS(KHO_ERROR_ENUM)
#undef KHO_ERROR_ENUM
};

#ifdef __cplusplus
extern "C" {
#endif

/* Returns a static description of any code, including -errno. Never returns NULL. */
KHO_API const char *kho_strerror(int code);
/* Returns the static name of any code: "ENOTFOUND" for KHO_ENOTFOUND, "ENOMEM" for -ENOMEM, "OK"
 * for 0, and "EUNRECOGNISED" for a code that this library does not know. */
KHO_API const char *kho_strerror_name(int code);
/* Returns the class of any code, including -errno. A code that this library does not know has
 * KHO_CLASS_OTHER. */
KHO_API enum kho_error_class kho_error_classify(int code);
/* Returns 1 if the same call may succeed after a pause, without an operator's help, and 0
 * otherwise. That is true of KHO_CLASS_TRANSIENT and KHO_CLASS_UNAVAILABLE. It is also true of
 * KHO_CLASS_IN_DOUBT, but such a write must be retried with its token. */
KHO_API int kho_error_is_retryable(int code);

/* The two functions below are for programs that do not link with libkho. */

/* Returns the static description of one of kho's own codes, or NULL for any other code. */
static inline const char *kho_error_sentence(int code)
{
    switch (code) {
#define KHO_ERROR_CASE(name, number, error_class, sentence)                                        \
    case number:                                                                                   \
        return sentence;
        KHO_ERRORS(KHO_ERROR_CASE)
#undef KHO_ERROR_CASE
    default:
        return 0;
    }
}

/* Returns the static name, without KHO_, of one of kho's own codes, or NULL for any other code. */
static inline const char *kho_error_name(int code)
{
    switch (code) {
#define KHO_ERROR_CASE(name, number, error_class, sentence)                                        \
    case number:                                                                                   \
        return #name;
        KHO_ERRORS(KHO_ERROR_CASE)
#undef KHO_ERROR_CASE
    default:
        return 0;
    }
}

#ifdef __cplusplus
}
#endif

#endif
