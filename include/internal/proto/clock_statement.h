/* clock_statement.h: verifies a shard's signed report of its logical clocks (R15, wire.h). */
#ifndef KHO_INTERNAL_PROTO_CLOCK_STATEMENT_H
#define KHO_INTERNAL_PROTO_CLOCK_STATEMENT_H

#include <internal/proto/attestation.h>
#include <internal/proto/wire_codec.h>

static inline struct attestation_subject clock_statement_subject(const uint8_t *statement)
{
    return (struct attestation_subject){
        .key.hash = {.low = wire_clock_time(statement, LOGICAL_VERSION),
                     .high = wire_clock_time(statement, LOGICAL_LIMIT)}};
}

/* Checks that a node of the map has signed the statement in the map's epoch. Returns 0,
 * KHO_ESIGNATURE or -ENOMEM. */
static inline int clock_statement_verify(const struct crypto *crypto, const struct map *map,
                                         const uint8_t statement[WIRE_CLOCK_STATEMENT])
{
    struct attestation_subject subject = clock_statement_subject(statement);
    const uint8_t *attestation = statement + WIRE_CLOCK_TIMES;
    if (crypto == NULL || attestation_kind(attestation) != ATTESTATION_CLOCK)
        return KHO_ESIGNATURE;
    return attestation_verify(crypto, map, 0, &subject, attestation);
}

#endif
