/* words.c: see words.h. Each table has the English text first. */
#include "client/tools/cli/audit/words.h"

#include <inttypes.h>
#include <stdio.h>

#include "client/tools/ops/base/memory.h"

static const struct {
    const char *code, *text[LANGUAGES];
} VERB_WORDS[VERBS] = {
    [VERB_READ] = {"read", {"read", "đã xem"}},
    [VERB_SCANNED] = {"scanned", {"read in a listing", "đã đọc theo danh sách"}},
    [VERB_ERASED] = {"erased", {"erased", "đã xóa vĩnh viễn"}},
    [VERB_DELETED] = {"deleted", {"deleted", "đã xóa"}},
    [VERB_WROTE] = {"wrote", {"wrote", "đã ghi hoặc cập nhật"}},
    [VERB_COPIED] = {"copied", {"copied to a replica", "đã đồng bộ giữa các máy chủ"}},
    [VERB_REFUSED_CHANGE] = {"refused_change",
                             {"was refused a write or delete", "bị từ chối sửa hoặc xóa"}},
    [VERB_REFUSED_READ] = {"refused_read", {"was refused a read", "bị từ chối xem"}},
    /* A get that is denied may end before its READ has been sent, so both are called the same. */
    [VERB_REFUSED_LOOKUP] = {"refused_read", {"was refused a read", "bị từ chối xem"}},
    [VERB_LISTED] = {"listed", {"listed", "đã liệt kê"}},
    [VERB_FOLLOWED] = {"followed", {"checked for changes", "đã kiểm tra thay đổi"}},
    [VERB_FOUND_NOTHING] = {"found_nothing", {"found no record", "đã tìm nhưng không có dữ liệu"}},
    [VERB_FAILED_CHANGE] = {"failed_change",
                            {"failed to write or delete", "sửa hoặc xóa không thành công"}},
    [VERB_LOOKED_UP] = {"looked_up", {"looked up", "đã tra cứu"}},
    [VERB_FAILED] = {"failed", {"asked without success", "yêu cầu không thành công"}},
};

const char *verb_code(enum verb verb)
{
    return VERB_WORDS[verb].code;
}

const char *section_title(enum access_section section, enum language language)
{
    static const char *const titles[SECTIONS][LANGUAGES] = {
        [SECTION_DIRECT] = {"Direct accesses", "Truy cập trực tiếp"},
        [SECTION_BULK] = {"Bulk reads", "Đọc dữ liệu hàng loạt"},
        [SECTION_MAINTENANCE] = {"Maintenance", "Bảo trì hệ thống"}};
    return titles[section][language];
}

/* Returns what precedes the next remark in parentheses, and counts that remark. */
static const char *remark(unsigned *count)
{
    return (*count)++ == 0 ? " (" : "; ";
}

/* Prints the remarks that say how much was accessed, and how often. */
static void amounts_print(FILE *out, const struct access *access, bool english, unsigned *remarks)
{
    const char *at_least = english ? "at least " : "ít nhất ";

    /* A combined line has only the highest number of records among its accesses. */
    if (access->records > 1)
        fprintf(out, "%s%s%" PRIu32 " %s", remark(remarks), access->combined ? at_least : "",
                access->records, english ? "records" : "bản ghi");

    /* If several replicas have each sent the value once within a short time, the get was probably
     * hedged, and must not look like several reads. If a line combines different verbs, the count
     * is their total. */
    if (access->times > 1 && access->hedged)
        fprintf(out, english ? "%sfrom %" PRIu32 " servers" : "%stừ %" PRIu32 " máy chủ",
                remark(remarks), access->times);
    else if (access->combined && __builtin_popcount(access->verbs) > 1)
        fprintf(out, "%s%" PRIu32 " %s", remark(remarks), access->times,
                english ? "operations" : "thao tác");
    else if (access->times > 1)
        fprintf(out, "%s%" PRIu32 " %s", remark(remarks), access->times, english ? "times" : "lần");

    if (access->chunks > 0)
        fprintf(out,
                english ? "%sblocks of files downloaded: %" PRIu64
                        : "%sđã tải %" PRIu64 " khối dữ liệu của tệp",
                remark(remarks), access->chunks);
    if (access->batches > 0)
        fprintf(out,
                english ? "%sbatches that may each have had the data: %" PRIu64
                        : "%s%" PRIu64 " đợt gửi, mỗi đợt đều có thể chứa dữ liệu này",
                remark(remarks), access->batches);
}

char *access_describe(const struct access *access, enum language language, const char *until)
{
    bool english = language == LANGUAGE_ENGLISH;
    bool only_read = (access->verbs & ~(1u << VERB_READ | 1u << VERB_SCANNED)) == 0;
    unsigned verbs = 0, remarks = 0;
    char *text;
    size_t len;
    FILE *out = abort_if_null(open_memstream(&text, &len));

    for (enum verb verb = 0; verb < VERBS; verb++)
        if ((access->verbs >> verb & 1) != 0)
            fprintf(out, "%s%s", verbs++ > 0 ? ", " : "", VERB_WORDS[verb].text[language]);

    amounts_print(out, access, english, &remarks);

    /* That a reader has seen the properties too needs no remark. */
    if (access->saw_metadata && !only_read)
        fprintf(out, "%s%s", remark(&remarks),
                english ? "could see properties and checksum"
                        : "có thể thấy thuộc tính và mã kiểm tra");

    /* A reader's rewrite keeps the value (R8.7), but nothing proves that these writes were
     * rewrites. */
    if (access->claims_rewrite)
        fprintf(out, "%s%s", remark(&remarks),
                english ? "claimed to change nothing" : "tự khai là không thay đổi dữ liệu");

    /* The access has touched only an upload's records, and not the object's head. If it has
     * downloaded chunks, amounts_print() has already said so. */
    if (access->upload != 0 && access->chunks == 0)
        fprintf(out, "%s%s", remark(&remarks),
                english ? "only an upload's records" : "chỉ dữ liệu của một lần tải lên");
    if (access_lasted(access))
        fprintf(out, "%s%s %s", remark(&remarks), english ? "until" : "đến", until);
    if (access->uncertain)
        fprintf(out, "%s%s", remark(&remarks), english ? "uncertain" : "chưa chắc chắn");
    if (access->unverified)
        fprintf(out, "%s%s", remark(&remarks), english ? "unverified" : "chưa xác thực");
    fputs(remarks > 0 ? ")" : "", out);

    fclose(out);
    return abort_if_null(text);
}
