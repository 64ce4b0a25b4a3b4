/* seal.c: see seal.h. A damaged volume stays as it is, for the verification to report. A pack
 * replaces the only copy of its blocks, so it is decompressed and compared first. */
#include "client/tools/ops/audit/archive/seal.h"

#include <errno.h>
#include <unistd.h>

#include "client/tools/ops/audit/archive/pack.h"
#include "client/tools/ops/audit/archive/part_index.h"
#include "client/tools/ops/audit/archive/periods.h"
#include "client/tools/ops/base/directory.h"

enum { RECENT_VOLUMES = 256 };

void sealing_init(struct sealing *sealing, const struct writer *writer)
{
    *sealing = (struct sealing){
        .dir = writer->dir,
        .dir_fd = writer->dir_fd,
        .head = {.first_volume = writer->head.first_volume, .volume = writer->head.volume}};
}

static int file_replace(const struct sealing *sealing, const char *path, const uint8_t *bytes,
                        size_t len)
{
    return writer_replace_file(sealing->dir, sealing->dir_fd, path,
                               (struct crypto_bytes){bytes, len});
}

static int volume_compress(const struct sealing *sealing, const char *path,
                           struct crypto_bytes volume)
{
    struct crypto_bytes parts[VOLUME_PARTS], again;
    uint32_t count = 0;
    size_t len;
    for (size_t start = 0; count == 0 || start < volume.len; start += parts[count++].len)
        parts[count] = (struct crypto_bytes){volume.data + start,
                                             volume_part_end(volume, count, start) - start};
    uint8_t *pack = pack_build(parts, count, &len);

    /* The pack replaces the only copy of these blocks, so it is read back first. */
    bool equal = true;
    for (uint32_t i = 0; equal && i < count; i++) {
        uint8_t *bytes = pack_read((struct crypto_bytes){pack, len}, i, &again);
        equal = crypto_bytes_equal(again, parts[i]);
        free(bytes);
    }

    /* After a failed read of the mapping, the pack would match bytes that are not the volume's. */
    int status =
        equal && file_read_status(volume) == 0 ? file_replace(sealing, path, pack, len) : -EIO;
    free(pack);
    return status;
}

static bool is_compressed(const char *path)
{
    struct crypto_bytes file;
    (void)file_map(path, VOLUME_PART, &file);
    bool compressed = pack_count(file) > 0;
    file_unmap(&file);
    return compressed;
}

/* Writes the index of a volume that has ended. It first compresses the volume,
 * because a volume that has an index is not looked at again. */
static int index_write(const struct sealing *sealing, uint32_t number)
{
    struct path path;
    struct crypto_bytes volume;
    size_t len;
    KHO_ASSERT(number >= sealing->head.first_volume && number < sealing->head.volume);
    int status =
        archive_map_volume(sealing->dir, &sealing->head, NULL, number, VOLUME_MAX, &volume);

    /* A volume that is missing or unreadable must not keep later ones from being sealed. The
     * verification reports it. */
    if (checkpoint_size(volume) == 0) {
        file_unmap(&volume);
        return status == -ENOMEM ? status : 0;
    }

    if (!is_compressed(volume_path(sealing->dir, number, &path)))
        status = volume_compress(sealing, path.text, volume);
    uint8_t *index = part_index_build(volume, number, &len);
    if (status == 0)
        status = file_read_status(volume);
    if (status == 0)
        status = file_replace(sealing, index_path(sealing->dir, number, &path), index, len);
    free(index);
    file_unmap(&volume);
    return status;
}

int sealing_run(const struct sealing *sealing)
{
    /* Opening the periods of another archive would cut them to the length of this one. */
    if (!path_leads_to(sealing->dir, sealing->dir_fd))
        return -ESTALE;

    const struct checkpoint *head = &sealing->head;
    struct periods periods;
    struct path path;
    int status = periods_open(&periods, sealing->dir, head, true);

    /* Of the volumes that are already sealed, only the recent ones are checked for a missing
     * index. */
    uint32_t number = head->first_volume;
    if (periods.count > number + RECENT_VOLUMES)
        number = periods.count - RECENT_VOLUMES;

    for (; status == 0 && number < head->volume && !sealing->stop; number++) {
        if (access(index_path(sealing->dir, number, &path), F_OK) != 0)
            status = index_write(sealing, number);
        if (status == 0 && number > periods.count)
            status = periods_add(&periods, head, number, summary_read(path.text, number));
    }
    periods_close(&periods);
    return status;
}
