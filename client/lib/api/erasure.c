/* erasure.c: the public functions of include/kho/erasure.h. They check their arguments and pass
 * them to the core (client/lib/erasure/). */
#include <stdio.h>

#include <internal/security/credentials.h>
#include <kho/erasure.h>

#include "client/lib/api/async.h"
#include "client/lib/io/os.h"

int kho_erase(struct kho *client, const struct kho_erasure *erasure, uint32_t deadline_ms,
              kho_receipt_cb cb, void *arg, kho_call_id *ret_call)
{
    struct submission s = submission_begin(client, erasure != NULL && cb != NULL,
                                           (struct callback){.receipt = cb, .arg = arg});
    if (s.error == 0) {
        KHO_ASSERT(erasure != NULL);
        struct kho_erasure awaited = *erasure;
        awaited.flags |= ERASE_AWAIT_CLOCKS;
        s.error = client_erase(client->core, &awaited, deadline_ms, s.callback, os_now(), &s.call);
    }
    return submission_end(client, &s, ret_call);
}

int kho_receipt_advance(struct kho *client, const void *bytes, size_t len, unsigned flags,
                        uint32_t deadline_ms, kho_receipt_cb cb, void *arg, kho_call_id *ret_call)
{
    struct submission s = submission_begin(client, bytes != NULL && cb != NULL,
                                           (struct callback){.receipt = cb, .arg = arg});
    if (s.error == 0)
        s.error = client_receipt_advance(client->core, bytes, len, flags, deadline_ms, s.callback,
                                         os_now(), &s.call);
    return submission_end(client, &s, ret_call);
}

int kho_receipt_read(const void *bytes, size_t len, const char *ca_file,
                     struct kho_receipt **ret_receipt, char ret_error[KHO_RECEIPT_ERROR_SIZE])
{
    struct credentials *cas = NULL;
    char problem[CREDENTIALS_ERROR_SIZE];
    const char *reason = problem;
    int status = ca_file != NULL ? credentials_load_cas(ca_file, &cas, problem) : 0;

    /* A receipt must stay verifiable after the CA of its time has been replaced. */
    if (cas != NULL)
        credentials_trust_retired(cas, ca_file);

    if (status == 0) {
        /* receipt_verify() gives a reason for every failure except for -ENOMEM. */
        reason = "out of memory";
        status = receipt_verify(cas != NULL ? credentials_crypto(cas) : NULL, NULL, bytes, len,
                                ret_receipt, &reason);
    }
    if (status != 0)
        snprintf(ret_error, KHO_RECEIPT_ERROR_SIZE, "%.*s", KHO_RECEIPT_ERROR_SIZE - 1, reason);

    credentials_unref(cas);
    return status;
}

void kho_receipt_free(struct kho_receipt *receipt)
{
    free(receipt);
}
