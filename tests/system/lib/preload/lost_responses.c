/* lost_responses.c: leaves a put and an append of the example service_uv.c in doubt.
 *
 * Once the program has sent its first put's value, it receives nothing until it retries a put with
 * a token. The same then happens to its first append. The values must be visible in the messages,
 * so the cluster must be insecure. The program must have only one thread. */
#include <dlfcn.h>
#include <errno.h>
#include <stdbool.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <unistd.h>

#include <kho/kho.h>

#define EXPORTED __attribute__((visibility("default")))

enum { DEADLINE_MS = 1000 }; /* for first attempts, so that the test need not wait long */

/* The fault of one kind of write. */
struct fault {
    const char *function;
    const char *marker; /* a part of the values */
    bool sent, retried;
};

static struct fault put = {.function = "kho_put", .marker = "birth registration"};
static struct fault append = {.function = "kho_append", .marker = " of 32 requests"};

static void fault_watch(struct fault *fault, const struct iovec *part)
{
    if (memmem(part->iov_base, part->iov_len, fault->marker, strlen(fault->marker)) != NULL)
        fault->sent = true;
}

EXPORTED ssize_t sendmsg(int fd, const struct msghdr *message, int flags)
{
    for (size_t i = 0; i < message->msg_iovlen; i++) {
        fault_watch(&put, &message->msg_iov[i]);
        fault_watch(&append, &message->msg_iov[i]);
    }
    return syscall(SYS_sendmsg, fd, message, flags);
}

EXPORTED ssize_t recv(int fd, void *buffer, size_t size, int flags)
{
    if ((put.sent && !put.retried) || (append.sent && !append.retried)) {
        usleep(1000); /* The socket stays readable, so the program would spin. */
        errno = EAGAIN;
        return -1;
    }
    return syscall(SYS_recvfrom, fd, buffer, size, flags, NULL, NULL);
}

static int fault_submit(struct fault *fault, struct kho *client, const char *collection,
                        const struct kho_item *items, size_t count, kho_records_cb cb, void *arg)
{
    int (*submit)(struct kho *, const char *, const struct kho_item *, size_t, uint32_t,
                  kho_records_cb, void *, kho_call_id *);
    void *symbol = dlsym(RTLD_NEXT, fault->function);
    memcpy(&submit, &symbol, sizeof submit);

    for (size_t i = 0; i < count; i++)
        fault->retried |= items[i].token != NULL;
    return submit(client, collection, items, count, fault->retried ? 0 : DEADLINE_MS, cb, arg,
                  NULL);
}

EXPORTED int kho_put(struct kho *client, const char *collection, const struct kho_item *items,
                     size_t count, uint32_t deadline_ms, kho_records_cb cb, void *arg,
                     kho_call_id *ret_call)
{
    (void)deadline_ms;
    (void)ret_call;
    return fault_submit(&put, client, collection, items, count, cb, arg);
}

EXPORTED int kho_append(struct kho *client, const char *collection, const struct kho_item *items,
                        size_t count, uint32_t deadline_ms, kho_records_cb cb, void *arg,
                        kho_call_id *ret_call)
{
    (void)deadline_ms;
    (void)ret_call;
    return fault_submit(&append, client, collection, items, count, cb, arg);
}
