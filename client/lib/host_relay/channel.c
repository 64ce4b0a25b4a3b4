/* channel.c: owns the rings and the journal of a channel (channel.h).
 *
 * A side publishes its position, and then looks whether its peer sleeps. The peer announces that it
 * sleeps, and then looks at the position. These accesses are sequentially consistent, so one of the
 * two sees the other, and no wake-up is lost.
 *
 * A position that is out of range fails a read with -EPROTO, and makes a ring look full. */
#include "client/lib/host_relay/channel.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "client/lib/io/os.h"

/* These are from the kernel's headers, which libkho does not need otherwise. */
enum { WAIT_BITSET = 9, WAKE_BITSET = 10, SEAL_FUTURE_WRITE = 0x10 };

enum { NO_SLOT = JOURNAL_SLOTS, NOTE_MASK = 3 };

/* The largest batch of the largest records is shorter than this. */
#define FRAME_LEN_MAX ((uint64_t)2 * KHO_BATCH_MAX * KHO_VALUE_MAX)

void *shared_memory_map(int fd, size_t size, bool read_only)
{
    void *memory = mmap(NULL, size, PROT_READ | (read_only ? 0 : PROT_WRITE), MAP_SHARED, fd, 0);
    if (memory == MAP_FAILED)
        return NULL;
    madvise(memory, size, MADV_DONTFORK);
    madvise(memory, size, MADV_DONTDUMP);
    return memory;
}

int shared_memory_create(size_t size, bool read_only, void **ret_memory)
{
    int fd = memfd_create("kho-relay", MFD_CLOEXEC | MFD_ALLOW_SEALING);
    if (fd < 0)
        return -errno;

    /* If a worker could shrink the file, the relay would get SIGBUS. */
    int seals = F_SEAL_SHRINK | F_SEAL_GROW | F_SEAL_SEAL | (read_only ? SEAL_FUTURE_WRITE : 0);
    void *memory = ftruncate(fd, (off_t)size) == 0 ? shared_memory_map(fd, size, false) : NULL;
    if (memory != NULL && fcntl(fd, F_ADD_SEALS, seals) == 0) {
        *ret_memory = memory;
        return fd;
    }

    int error = -errno;
    if (memory != NULL)
        munmap(memory, size);
    close(fd);
    return error;
}

void channel_init(struct channel *channel, struct channel_memory *memory, bool is_relay,
                  const struct kho_heap *heap)
{
    *channel = (struct channel){.memory = memory,
                                .heap = *heap,
                                .in = is_relay ? &memory->requests : &memory->responses,
                                .out = is_relay ? &memory->responses : &memory->requests,
                                .free_slot = NO_SLOT};
    queue_init(&channel->outbox);
}

void channel_fini(struct channel *channel)
{
    if (channel->memory == NULL)
        return;
    munmap(channel->memory, sizeof *channel->memory);
    channel->memory = NULL;
    os_release(&channel->heap, channel->incoming);
    for (struct queue *link; (link = queue_pop(&channel->outbox)) != NULL;)
        os_release(&channel->heap, KHO_CONTAINER_OF(link, struct frame, link));
}

/* --- The rings -------------------------------------------------------------------------------- */

static uint32_t ring_room(const struct channel *channel)
{
    uint32_t used = channel->written - channel->out->read;
    return used <= RING_SIZE ? RING_SIZE - used : 0;
}

static void ring_write(struct channel *channel, const uint8_t *from, uint32_t len)
{
    KHO_ASSERT(len <= RING_SIZE);
    uint32_t at = channel->written % RING_SIZE, first = (uint32_t)kho_min(len, RING_SIZE - at);
    memcpy(channel->out->bytes + at, from, first);
    memcpy(channel->out->bytes, from + first, len - first);
    channel->out->written = channel->written += len;
    channel->must_wake = true;
}

static void ring_read(struct channel *channel, uint8_t *to, uint32_t len)
{
    KHO_ASSERT(len <= RING_SIZE);
    uint8_t *bytes = channel->in->bytes;
    uint32_t at = channel->read % RING_SIZE, first = (uint32_t)kho_min(len, RING_SIZE - at);
    memcpy(to, bytes + at, first);
    memset(bytes + at, 0, first);
    memcpy(to + first, bytes, len - first);
    memset(bytes, 0, len - first);
    channel->read += len;
}

void channel_send(struct channel *channel, struct frame *frame)
{
    if (frame != NULL)
        queue_push(&channel->outbox, &frame->link);

    while (!queue_empty(&channel->outbox)) {
        /* The reader may have made room just before it could see the request for it. */
        if (ring_room(channel) == 0)
            channel->out->wants_room = 1;
        uint32_t room = ring_room(channel);
        if (room == 0)
            return;

        frame = KHO_CONTAINER_OF(channel->outbox.next, struct frame, link);
        const uint8_t *start = (const uint8_t *)frame + offsetof(struct frame, len);
        uint64_t left = sizeof frame->len + frame->len - channel->sent;
        ring_write(channel, start + channel->sent, (uint32_t)kho_min(left, room));
        channel->sent = left > room ? channel->sent + room : 0;
        if (left <= room) {
            queue_remove(&frame->link);
            os_release(&channel->heap, frame);
        }
    }
}

int channel_receive(struct channel *channel, struct frame **ret_frame)
{
    uint64_t len;
    uint32_t available = channel->in->written - channel->read;
    if (available > RING_SIZE)
        return -EPROTO;
    if (available < (channel->incoming == NULL ? sizeof len : 1))
        return 0;

    if (channel->incoming == NULL) {
        ring_read(channel, (uint8_t *)&len, sizeof len);
        available -= sizeof len;
        if (len > kho_min(FRAME_LEN_MAX, SIZE_MAX / 2))
            return -EPROTO;
        channel->incoming = os_allocate(&channel->heap, sizeof(struct frame) + len);
        if (channel->incoming == NULL)
            return -ENOMEM;
        channel->incoming->len = len;
        channel->received = 0;
    }

    struct frame *frame = channel->incoming;
    len = kho_min(available, frame->len - channel->received);
    ring_read(channel, frame->bytes + channel->received, (uint32_t)len);
    channel->received += len;

    channel->in->read = channel->read;
    if (channel->in->wants_room != 0) {
        channel->in->wants_room = 0;
        channel->must_wake = true;
    }

    if (channel->received < frame->len)
        return 0;
    channel->incoming = NULL;
    *ret_frame = frame;
    return 1;
}

/* --- The journal ------------------------------------------------------------------------------ */

uint32_t journal_reserve(struct channel *channel, uint64_t id, size_t count)
{
    uint32_t first = NO_SLOT;
    KHO_ASSERT(id != 0 && channel->out == &channel->memory->requests);
    for (size_t i = 0; i < count; i++) {
        bool is_new = channel->free_slot == NO_SLOT;
        uint32_t index = is_new ? channel->slots_used++ : channel->free_slot;
        KHO_ASSERT(index < JOURNAL_SLOTS);

        /* The request's frame publishes these stores. */
        struct journal_slot *slot = &channel->memory->journal[index];
        channel->free_slot = is_new ? NO_SLOT : slot->next;
        atomic_store_explicit(&slot->state, id << 2, memory_order_relaxed);
        atomic_store_explicit(&slot->next, first, memory_order_relaxed);
        first = index;
    }
    return first;
}

const struct journal_note *journal_revoke(struct channel *channel, uint32_t *slot)
{
    uint32_t index = *slot;
    KHO_ASSERT(index < JOURNAL_SLOTS);
    struct journal_slot *revoked = &channel->memory->journal[index];
    uint64_t state = atomic_exchange(&revoked->state, 0), note = state & NOTE_MASK;
    KHO_ASSERT(state != 0 && note <= KHO_COUNT_OF(revoked->notes));

    *slot = revoked->next;
    atomic_store_explicit(&revoked->next, channel->free_slot, memory_order_relaxed);
    channel->free_slot = index;
    return note != 0 ? &revoked->notes[note - 1] : NULL;
}

static constexpr uint64_t ERASURES_REVOKED = UINT64_C(1) << 63;

uint64_t journal_revoke_erasures(struct channel *channel, uint64_t limit)
{
    _Atomic uint64_t *latest = &channel->memory->erasure_id;
    uint64_t id = *latest;
    while (id < limit && !atomic_compare_exchange_weak(latest, &id, id | ERASURES_REVOKED))
        continue;
    return id & ~ERASURES_REVOKED;
}

bool journal_begin_erasure(struct channel *channel, uint64_t id)
{
    _Atomic uint64_t *latest = &channel->memory->erasure_id;
    uint64_t previous = *latest;
    return previous < ERASURES_REVOKED && atomic_compare_exchange_strong(latest, &previous, id);
}

void journal_follow(const struct channel *channel, uint32_t first, size_t count,
                    uint32_t *ret_slots)
{
    for (size_t i = 0; i < count; i++) {
        /* A revocation can end the chain early. No other slot may stand in for the missing ones,
         * because it could belong to another record of the same call. */
        ret_slots[i] = first < JOURNAL_SLOTS ? first : NO_SLOT;
        if (first < JOURNAL_SLOTS)
            first = channel->memory->journal[first].next;
    }
}

bool journal_write(struct channel *channel, uint32_t slot, uint64_t id,
                   const struct kho_result *doubt)
{
    if (channel->memory == NULL || slot >= JOURNAL_SLOTS)
        return false;
    struct journal_slot *to = &channel->memory->journal[slot];
    uint64_t state = to->state;
    if (state >> 2 != id)
        return false;

    /* The worker may revoke and reuse the slot meanwhile. This note then does no harm, because only
     * this thread could make a note of the slot's next call valid. */
    unsigned index = (state & NOTE_MASK) == 1;
    struct journal_note *note = &to->notes[index];
    note->token = doubt->token;
    note->version.counter = doubt->version.counter;
    note->version.writer = doubt->version.writer;
    memcpy(note->key, doubt->key, kho_min(doubt->key_len, sizeof note->key));
    return atomic_compare_exchange_strong(&to->state, &state, id << 2 | (index + 1));
}

/* --- The board -------------------------------------------------------------------------------- */

void board_wake(const atomic_uint *futex, uint32_t bits)
{
    syscall(SYS_futex, futex, WAKE_BITSET, INT_MAX, NULL, NULL, bits);
}

void board_wait(const atomic_uint *futex, uint32_t seen, uint32_t bits, uint64_t until_ns)
{
    const long until[2] = {(long)(until_ns / 1000000000), (long)(until_ns % 1000000000)};
    syscall(SYS_futex, futex, WAIT_BITSET, seen, until, NULL, bits);
}
