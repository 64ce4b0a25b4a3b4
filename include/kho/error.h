/* error.h: kho's error codes, each with one sentence. Installed.
 *
 * Functions return 0 or a count on success and a negative code on failure. Codes of the kernel pass
 * through as -errno (above -1000); kho's own are below -1000. kho_error_sentence() says what a code
 * means, kho_error_name() gives its short name (KHO_EDAMAGED: "EDAMAGED"). */
#ifndef KHO_ERROR_H
#define KHO_ERROR_H

/* X(name, code, sentence). Codes travel on the wire: never renumber, only add. */
#define KHO_ERRORS(X)                                                                              \
    X(ENOTFOUND, -1001, "no record has this key")                                                  \
    X(EUNAVAILABLE, -1002, "a majority of the record's replicas is out of reach")                  \
    X(EDEADLINE, -1003, "the deadline passed before a majority answered")                          \
    X(EINDOUBT, -1004,                                                                             \
      "the write may or may not be stored; retry it with its token to be certain")                 \
    X(EDAMAGED, -1005, "the record is damaged on the replicas that could be read")                 \
    X(EUNKNOWN, -1006, "the replica can't say whether it has the record; repair will restore it")  \
    X(EKEYSIZE, -1007, "a key has 1 to 1,024 bytes")                                               \
    X(EVALUESIZE, -1008, "a value has at most 16 MiB (16,777,216 bytes)")                          \
    X(ECOLLECTIONNAME, -1009, "a collection's name is 1 to 64 of a-z 0-9 . _ -")                   \
    X(ENOCOLLECTION, -1010, "the cluster has no such collection; create it first")                 \
    X(ECOLLECTIONEXISTS, -1011, "the cluster has a collection of that name already")               \
    X(EMALFORMED, -1012, "the message or the bytes break the documented layout")                   \
    X(ECHECKSUM, -1013, "the bytes don't match their hash")                                        \
    X(EVERSION, -1014, "the peer or the file is of a format that this program doesn't know")       \
    X(ECLUSTER, -1015, "the node belongs to another cluster")                                      \
    X(EINCARNATION, -1016,                                                                         \
      "the node's data folder isn't the one that the map names; if it was made anew, let it in "   \
      "with 'kho node readmit'")                                                                   \
    X(ESHARD, -1017, "the node has no such shard")                                                 \
    X(EEPOCHOLD, -1018, "the request was asked under an older map; the reply brings the current")  \
    X(EBEHIND, -1019, "the node holds an older map than the request; clients relay it, so retry")  \
    X(ENOMAP, -1020, "the node has no cluster map yet; run 'kho cluster init'")                    \
    X(EMAP, -1021, "the cluster map is not valid or its hash differs at the same epoch")           \
    X(ENOTREPLICA, -1022, "the node is no replica of the record's partition")                      \
    X(ESTALE, -1023, "the write is at or below the floor of deletes and its key is absent")        \
    X(EDROPPED, -1024, "deletes were dropped since the source was read; read it again")            \
    X(ECONFLICT, -1025, "another value was stored under the same version")                         \
    X(ETOOFAR, -1026,                                                                              \
      "the version is too far ahead of the node's clock (a day for a write, 100 years for a "      \
      "copy); check the clocks of the nodes")                                                      \
    X(EFULL, -1027, "the node's memory limit is reached: new keys are refused")                    \
    X(ENOSPACE, -1028, "the node's disk is full to its reserve")                                   \
    X(EREADONLY, -1029, "a write to the node's disk failed: the shard takes no more writes")       \
    X(EBUSY, -1030, "the client's limit of bytes in flight is reached; retry when calls end")      \
    X(ECONNLIMIT, -1059,                                                                           \
      "all of the node's connections are in use; try again, or raise its --connections")           \
    X(ENODEBUSY, -1060, "the node is too busy to take the request now; try again later")           \
    X(ECANCELED, -1031, "the call was cancelled")                                                  \
    X(ECLOSED, -1032, "the client is closing or closed")                                           \
    X(EROLLEDBACK, -1033,                                                                          \
      "the node's log is shorter than it was: its folder was restored or copied; make it anew "    \
      "('kho-node init'), then 'kho node readmit'")                                                \
    X(ECLOCK, -1034, "the write's time is too far behind the replica's floor")                     \
    X(ETOKEN, -1035, "the token doesn't belong to this call's key and value")                      \
    X(EEPISODE, -1036, "a damage episode is open there and can't be closed by this call")          \
    X(EOVERLAP, -1037,                                                                             \
      "too many replicas are damaged in the same partition: an admin must accept the loss")        \
    X(ENOTHOME, -1038, "map changes are decided at the map's home node, and this isn't it")        \
    X(EDENIED, -1039,                                                                              \
      "access is refused; where etcd decides, check its user, password, grant and certificate")    \
    X(ECOLLISION, -1040, "two keys share their hash; the record's value is unknown")               \
    X(ESTOPPING, -1041, "the node is stopping")                                                    \
    X(EMAPLIMIT, -1068,                                                                            \
      "the node refused a cluster map that breaks a protocol limit; the node's log names the "     \
      "field")                                                                                     \
    X(ENOTPURGEABLE, -1069,                                                                        \
      "a tombstone is too recent to be purged or may still shadow an older version; a later "      \
      "repair purges it")                                                                          \
    X(EINTERNAL, -1042, "a bug in kho")                                                            \
    X(ETOOLARGE, -1043, "the map or message would pass the largest frame (256 KiB)")               \
    X(EMOVING, -1044, "the layout of the cluster changes; 'kho repair' brings that to its end")    \
    X(ECOLLECTIONGONE, -1049,                                                                      \
      "the collection was dropped or renamed meanwhile, and another has its name: try again")      \
    X(EETCD, -1050, "changes of this cluster are decided in etcd; name it (--etcd, KHO_ETCD)")     \
    X(EETCDMAP, -1051,                                                                             \
      "this isn't the etcd that the map names, or what it held of this cluster is lost or older "  \
      "than what the nodes hold")                                                                  \
    X(EETCDAWAY, -1052, "no member of etcd answers; what was asked may have been decided")         \
    X(EETCDTLS, -1053, "etcd's certificate isn't trusted, or a file of ours for TLS is no good")   \
    X(EHOMEAWAY, -1054,                                                                            \
      "the home node, which commits map changes, does not respond at its address in the map; "     \
      "start it, or list its new address among the seeds and run 'kho node move'; if it is "       \
      "permanently lost, see 'kho help node home'")                                                \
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

/* The sentence of a code of kho's own, or NULL for another. Never freed. */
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

/* The name of a code of kho's own without KHO_, or NULL for another. Never freed. */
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
