/* error.h: kho's error codes and their descriptions.
 *
 * Functions return 0 or a count on success, and a negative code on failure. Kernel errors are
 * passed on as -errno, which is above -1000. kho's own codes are below -1000. kho_strerror()
 * describes a code, and kho_strerror_name() returns its stable name, such as "EDAMAGED". */
#ifndef KHO_ERROR_H
#define KHO_ERROR_H

#if defined(__GNUC__)
#define KHO_API __attribute__((visibility("default")))
#else
#define KHO_API
#endif

/* X(name, code, description). Codes are sent on the wire, so never renumber one. */
#define KHO_ERRORS(X)                                                                              \
    X(ENOTFOUND, -1001, "no record has this key")                                                  \
    X(EUNAVAILABLE, -1002,                                                                         \
      "a majority of the record's replicas is unreachable; check 'kho status'")                    \
    X(EDEADLINE, -1003, "the deadline passed before a majority of the replicas responded")         \
    X(EINDOUBT, -1004,                                                                             \
      "the write may or may not be stored; retry it with its token, which tells whether it was")   \
    X(EDAMAGED, -1005,                                                                             \
      "the record is damaged on every replica that could be read; run 'kho repair'")               \
    X(EUNKNOWN, -1006, "the replica is damaged and may have lost the record; run 'kho repair'")    \
    X(EKEYSIZE, -1007, "invalid key size: a key must have 1 to 1,024 bytes")                       \
    X(EVALUESIZE, -1008, "the value is too large: the limit is 16 MiB (16,777,216 bytes)")         \
    X(ECOLLECTIONNAME, -1009, "invalid collection name: use 1 to 64 of a-z 0-9 . _ -")             \
    X(ENOCOLLECTION, -1010, "the cluster has no such collection; create it first")                 \
    X(ECOLLECTIONEXISTS, -1011, "a collection with this name already exists")                      \
    X(EMALFORMED, -1012, "the message or data is malformed")                                       \
    X(ECHECKSUM, -1013, "the data is corrupt: it does not match its checksum")                     \
    X(EVERSION, -1014,                                                                             \
      "the peer or file has another format version than this program; use the same version of "    \
      "kho on both sides")                                                                         \
    X(ECLUSTER, -1015, "the node belongs to another cluster; check its address")                   \
    X(EINCARNATION, -1016,                                                                         \
      "the node's data directory is not the one that the cluster map names; if it was "            \
      "reinitialised, run 'kho node readmit NAME'")                                                \
    X(ESHARD, -1017,                                                                               \
      "shard mismatch: the node lacks the requested shard, or a file belongs to another shard")    \
    X(EEPOCHOLD, -1018,                                                                            \
      "the request used an outdated cluster map; the response contains the current one")           \
    X(EBEHIND, -1019,                                                                              \
      "the node has an older cluster map than the request; retry, because clients send it the "    \
      "new map")                                                                                   \
    X(ENOMAP, -1020,                                                                               \
      "the node has no cluster map yet; if the cluster exists, connect to another of its nodes, "  \
      "and otherwise run 'kho cluster init'")                                                      \
    X(EMAP, -1021, "the cluster map is invalid, or differs from another map with the same epoch")  \
    X(ENOTREPLICA, -1022, "the cluster map does not assign the record's partition to this node")   \
    X(ESTALE, -1023,                                                                               \
      "the write is too old: its key is absent and its version is at or below the purge "          \
      "watermark; read the key, then write again")                                                 \
    X(EPURGED, -1024, "tombstones were purged after the source replica was read; read it again")   \
    X(ECONFLICT, -1025, "a different value is already stored under the same version")              \
    X(ETOOFAR, -1026,                                                                              \
      "the version is too far ahead of the node's clock (a day for a write, 100 years for a "      \
      "copy); check the clocks of the nodes")                                                      \
    X(EFULL, -1027,                                                                                \
      "the node has reached its memory limit and refuses new keys; raise --memory or add nodes")   \
    X(ENOSPACE, -1028,                                                                             \
      "the node's disk has only its reserved space left; free disk space or add nodes")            \
    X(EREADONLY, -1029,                                                                            \
      "the shard is read-only because a disk write failed; check the disk and restart the node")   \
    X(EBUSY, -1030,                                                                                \
      "the client's limit on bytes in flight is reached; retry when calls have completed")         \
    X(ECONNLIMIT, -1059,                                                                           \
      "all of the node's connections are in use; try again, or raise its --connections")           \
    X(ENODEBUSY, -1060, "the node is too busy to accept the request; try again later")             \
    X(ECANCELED, -1031, "the call was cancelled")                                                  \
    X(ECLOSED, -1032, "the client is closing or closed")                                           \
    X(EROLLEDBACK, -1033,                                                                          \
      "the node's log is shorter than before, so its data directory was restored or copied; "      \
      "stop the node, remove that directory, run 'kho-node init', start the node and run 'kho "    \
      "node readmit'")                                                                             \
    X(ECLOCK, -1034,                                                                               \
      "the write's time is too far behind the replica's purge watermark; check the clocks of "     \
      "the nodes")                                                                                 \
    X(ETOKEN, -1035,                                                                               \
      "the retry token belongs to another write or format version; use the same collection, key "  \
      "and value")                                                                                 \
    X(EDAMAGEMARKER, -1036,                                                                        \
      "the node refused to clear the partition's damage marker; run 'kho repair' again")           \
    X(EOVERLAP, -1037,                                                                             \
      "too many replicas of one partition are damaged; an admin must accept the possible data "    \
      "loss with 'kho repair --accept-loss'")                                                      \
    X(ENOTAUTHORITY, -1038, "this node is not the map authority, so it cannot commit map changes") \
    X(EDENIED, -1039,                                                                              \
      "access denied, because the client lacks a grant or a role that the request needs")          \
    X(ECOLLISION, -1040,                                                                           \
      "key collision: another key with the same fingerprint was written, and has replaced any "    \
      "record of this key; use a different key")                                                   \
    X(ESTOPPING, -1041, "the node is stopping; retry later")                                       \
    X(EMAPLIMIT, -1068,                                                                            \
      "the node refused a cluster map that breaks a protocol limit; the node's log names the "     \
      "field")                                                                                     \
    X(ENOTPURGEABLE, -1069,                                                                        \
      "a tombstone is too recent to be purged or may still shadow an older version; a later "      \
      "repair purges it")                                                                          \
    X(ECHANGED, -1071,                                                                             \
      "the write's condition is false, so nothing was written; read the record again")             \
    X(ECURSOR, -1073,                                                                              \
      "the feed cursor is damaged, belongs to another collection or format version, or is so old " \
      "that changes may be missing; start again from the beginning")                               \
    X(EPROMISED, -1074, "the replica has promised a higher ballot to another writer; try again")   \
    X(EUNDECIDABLE, -1075,                                                                         \
      "later writes hide whether this write was applied; read the record and decide whether to "   \
      "write again")                                                                               \
    X(ENOEXPIRY, -1076,                                                                            \
      "the collection does not allow expiry times; run 'kho collection set NAME --expiry on'")     \
    X(ENOTAPPLIED, -1077,                                                                          \
      "the write that was in doubt was not applied and never will be; repeat it without the "      \
      "token")                                                                                     \
    X(ECERTFILES, -1078,                                                                           \
      "the certificate directory cannot be used; it needs cert.pem, a matching key.pem and "       \
      "ca.pem")                                                                                    \
    X(ECERTEXPIRED, -1079,                                                                         \
      "the certificate has expired or is not valid yet; check the clock, or issue a new one with " \
      "'kho cert issue'")                                                                          \
    X(ECERTISSUER, -1080,                                                                          \
      "the nodes do not know the CA of this certificate; use a certificate from the cluster's "    \
      "CA, or finish the CA's rotation by updating ca.pem on the nodes")                           \
    X(ECERTNAME, -1081,                                                                            \
      "the certificate has a wrong name; it needs one URI kho://DOMAIN/ROLE/NAME with the "        \
      "cluster's domain and a suitable role")                                                      \
    X(ECERTREVOKED, -1082,                                                                         \
      "the certificate is revoked; an admin can issue one with a new key with 'kho cert issue "    \
      "--renew'")                                                                                  \
    X(ENODEEXPIRED, -1083,                                                                         \
      "the node's certificate has expired or is not valid yet; check the clock, or renew the "     \
      "certificate on the node")                                                                   \
    X(ENODEISSUER, -1084,                                                                          \
      "the node's certificate is from an unknown CA; check that the certificate directory is for " \
      "this cluster, and that its ca.pem is up to date")                                           \
    X(ENODENAME, -1085,                                                                            \
      "the certificate at this address has a wrong name or is revoked; the node needs a valid "    \
      "certificate for its own name and domain")                                                   \
    X(EPLAINTEXT, -1086,                                                                           \
      "the node is secured and refuses plaintext; name a certificate directory with --certs or "   \
      "the option certs")                                                                          \
    X(ENOTLS, -1087,                                                                               \
      "the node has no certificate, and a client with one never uses plaintext; an insecure "      \
      "cluster needs clients without --certs")                                                     \
    X(ETLS, -1088,                                                                                 \
      "the TLS connection failed; both sides need TLS 1.3 and a certificate, and nothing between " \
      "them may alter the traffic")                                                                \
    X(ESIGNATURE, -1089,                                                                           \
      "a signature is missing or invalid, so the message may be forged; check the node that sent " \
      "it")                                                                                        \
    X(EUNSIGNED, -1090,                                                                            \
      "the cluster map is not signed by a valid admin certificate; in a secured cluster, an "      \
      "admin must run 'kho cluster sign'")                                                         \
    X(EQUOTA, -1091,                                                                               \
      "the collection's quota is used up; raise it with 'kho collection set NAME --quota SIZE', "  \
      "or delete existing records to make room for puts")                                          \
    X(EAUDIT, -1092,                                                                               \
      "the node cannot write to its audit log, so it refuses audited requests; see 'kho status', " \
      "and check that 'kho audit collect' runs and that the disk has space")                       \
    X(EWRONGKEY, -1093,                                                                            \
      "the data is encrypted with a master key that was not supplied; add that key to the source " \
      "that --key-file, --key-credential or --key-command names")                                  \
    X(EKEYSOURCE, -1094,                                                                           \
      "the master keys cannot be read; check --key-file, --key-credential or --key-command")       \
    X(EHELD, -1095,                                                                                \
      "the collection is under a legal hold, so its records cannot be changed, deleted or "        \
      "erased; an admin can lift the hold with 'kho collection set NAME --hold off'")              \
    X(ENOTDELETED, -1096,                                                                          \
      "a replica does not have the deletion of an erased key yet; run 'kho repair', or wait for "  \
      "the repair daemon")                                                                         \
    X(ERECEIPT, -1110,                                                                             \
      "the receipt is damaged, edited or forged; use another copy, or run 'kho erase' again")      \
    X(EINTERNAL, -1042, "internal error: this is a bug in kho")                                    \
    X(ETOOLARGE, -1043, "the cluster map or message would exceed the largest frame (256 KiB)")     \
    X(EREBALANCING, -1044, "the cluster is still rebalancing; run 'kho repair' to finish")         \
    X(ECOLLECTIONGONE, -1049,                                                                      \
      "the collection was dropped or renamed during the call, and another now has its name; try "  \
      "again")                                                                                     \
    X(EETCD, -1050,                                                                                \
      "etcd is the map authority of this cluster; give its address with --etcd or KHO_ETCD")       \
    X(EETCDMAP, -1051,                                                                             \
      "this is not the etcd that the cluster map names, or its copy of the map is lost or older "  \
      "than the nodes' copy; check --etcd, or see 'kho help cluster set-authority'")               \
    X(EETCDUNREACHABLE, -1052,                                                                     \
      "no etcd member responds; the change may have been committed, so check etcd and retry")      \
    X(EETCDTLS, -1053,                                                                             \
      "TLS with etcd failed: its certificate is not trusted, it requires a client certificate "    \
      "(--etcd-cert and --etcd-key), or a CA, certificate or key file "                            \
      "is invalid")                                                                                \
    X(ENOLIBCURL, -1070,                                                                           \
      "the option etcd needs libcurl.so.4 (version 7.76 or later), which cannot be loaded; "       \
      "install the Debian package libcurl4 and restart the program")                               \
    X(EAUTHORITYUNREACHABLE, -1054,                                                                \
      "the authority node, which commits map changes, does not respond at its address in the "     \
      "map; start it, or list its new address among the seeds and run 'kho node set-address "      \
      "--all'; "                                                                                   \
      "if it is permanently lost, see 'kho help cluster set-authority'")                           \
    X(ERESOLVE, -1062, "unknown host: the name does not resolve; check its spelling and DNS")      \
    X(ERESOLVER, -1063,                                                                            \
      "the host name cannot be resolved because no name server responds; check /etc/resolv.conf")  \
    X(ENOTKHO, -1064, "the program at this address is not a kho node; check the port")             \
    X(EADDRESS, -1065,                                                                             \
      "the address cannot work from other machines: it is a wildcard, multicast or link-local "    \
      "address, or it mixes loopback with other addresses")

enum kho_error {
#define KHO_ERROR_ENUM(name, code, sentence) KHO_##name = (code),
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
/* Returns 1 if the same call may succeed after a pause, without an operator's help, and 0
 * otherwise. It returns 1 for KHO_EINDOUBT, but such a write must be retried with its token. */
KHO_API int kho_error_is_retryable(int code);

/* The two functions below are for programs that do not link with libkho. */

/* Returns the static description of one of kho's own codes, or NULL for any other code. */
static inline const char *kho_error_sentence(int code)
{
    switch (code) {
#define KHO_ERROR_CASE(name, number, sentence)                                                     \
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
#define KHO_ERROR_CASE(name, number, sentence)                                                     \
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
