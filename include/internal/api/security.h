/* security.h: the terms of access control: roles, rights, grants, limits and revocations.
 *
 * In a secured cluster, every node and client has a certificate that names its role and its name.
 * The cluster map, which an admin signs, says what each service may do. See node/doc/security.md.
 */
#ifndef KHO_INTERNAL_API_SECURITY_H
#define KHO_INTERNAL_API_SECURITY_H

#include <stdint.h>

#include <kho/limits.h>

/* A name has 1 to 32 characters of a-z, 0-9 and '-'. A purpose has 1 to 48 printable ASCII
 * characters other than the space. */
#define KHO_PURPOSE_MAX      48
#define KHO_FINGERPRINT_SIZE 32
#define KHO_AUDITORS_MAX     8

/* Each of these returns 1 if the text is valid, and 0 otherwise. Neither reads more than one byte
 * beyond the longest valid text. */
static inline int kho_principal_name_valid(const char *text)
{
    int len = 0;
    while (len < KHO_PRINCIPAL_NAME_MAX &&
           ((text[len] >= 'a' && text[len] <= 'z') || (text[len] >= '0' && text[len] <= '9') ||
            text[len] == '-'))
        len++;
    return len > 0 && text[len] == '\0';
}
static inline int kho_purpose_valid(const char *text)
{
    int len = 0;
    while (len < KHO_PURPOSE_MAX && text[len] >= '!' && text[len] <= '~')
        len++;
    return len > 0 && text[len] == '\0';
}

enum kho_role {
    KHO_ROLE_NONE = 0, /* a connection without TLS */
    KHO_ROLE_NODE,     /* serves records, and may not connect as a client */
    KHO_ROLE_SERVICE,  /* may do what its grants allow */
    KHO_ROLE_MONITOR,  /* sees statistics and digests, and may use the collection kho.health */
    KHO_ROLE_AUDITOR,  /* like a monitor, and reads the audit log */
    KHO_ROLE_ADMIN,    /* may do everything but read the audit log, and signs maps */
    KHO_ROLES
};

/* Returns the static name of a role as it appears in a certificate, or "none". */
static inline const char *kho_role_name(unsigned role)
{
    static const char *const names[KHO_ROLES] = {"none",    "node",    "service",
                                                 "monitor", "auditor", "admin"};
    return names[role < KHO_ROLES ? role : 0];
}

/* A cluster's security level. It is chosen when the cluster is created, and never changes. */
enum kho_security {
    KHO_SECURITY_OFF = 0, /* the map is not signed, and every client may do everything */
    KHO_SECURITY_ENFORCED /* the cluster is secured: TLS, grants, audit and encryption */
};

/* The right to write includes the right to read, because a writer could confirm a guessed value
 * anyway, from the response to a conflicting write. */
#define KHO_RIGHT_READ  1u  /* get records by key */
#define KHO_RIGHT_LIST  2u  /* list, scan and follow the change feed; includes KHO_RIGHT_GROUP */
#define KHO_RIGHT_WRITE 4u  /* put and delete; includes KHO_RIGHT_READ */
#define KHO_RIGHT_ERASE 8u  /* delete, erase, list one group, and read headers without hashes */
#define KHO_RIGHT_GROUP 16u /* list a group that the caller names; includes KHO_RIGHT_READ */
#define KHO_RIGHTS_ALL  31u

/* The rights that change nothing. */
#define KHO_RIGHTS_READING (KHO_RIGHT_READ | KHO_RIGHT_GROUP | KHO_RIGHT_LIST)

/* Returns `rights` together with the rights that they include. */
static inline uint32_t kho_rights_implied(uint32_t rights)
{
    if ((rights & KHO_RIGHT_LIST) != 0)
        rights |= KHO_RIGHT_GROUP;
    if ((rights & (KHO_RIGHT_GROUP | KHO_RIGHT_WRITE)) != 0)
        rights |= KHO_RIGHT_READ;
    return rights;
}

/* Gives a service rights on a collection. The service, the collection and the purpose identify a
 * grant. */
struct kho_grant {
    char service[KHO_PRINCIPAL_NAME_MAX + 1];
    char purpose[KHO_PURPOSE_MAX + 1];
    uint32_t collection; /* the id of the collection */
    uint32_t rights;     /* KHO_RIGHT_* */
    uint64_t until_s;    /* the grant ends at this time, in seconds since 1970 */
};

/* The rates at which each node serves all connections of one service; 0 means no limit. */
struct kho_limit {
    char service[KHO_PRINCIPAL_NAME_MAX + 1];
    uint64_t operations; /* per second; a key or a record counts as 1, and a signature as 100 */
    uint64_t bytes;      /* bytes received and sent per second */
};

/* What a service can overload: its own rate limit, or a shard's disk or CPU. */
enum kho_resource { KHO_RESOURCE_LIMIT, KHO_RESOURCE_DISK, KHO_RESOURCE_CPU, KHO_RESOURCES };

/* Makes nodes and clients refuse every certificate that has this public key. */
struct kho_revocation {
    uint8_t fingerprint[KHO_FINGERPRINT_SIZE]; /* the SHA-256 of the DER SubjectPublicKeyInfo */
    uint64_t until_s; /* when the certificate expires, in seconds since 1970 */
};

/* A data directory that has left a secured cluster without being erased. It may still hold records,
 * so no receipt of an erasure is complete until an admin declares it destroyed. */
struct kho_lost_directory {
    uint8_t incarnation[16];
    char node[KHO_PRINCIPAL_NAME_MAX + 1]; /* the name that its node had */
    uint64_t since_s;                      /* when it left the map, in seconds since 1970 */
};

#endif
