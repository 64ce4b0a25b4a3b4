/* citizen_page.c: see citizen_page.h. Names and labels from the archive or the command line pass
 * through escaped_print(). Each phrase has the English text first. */
#include "client/tools/cli/audit/citizen_page.h"

#include <stdio.h>
#include <time.h>

#include "client/tools/cli/audit/report.h"
#include "client/tools/ops/audit/archive/sites.h"
#include "client/tools/ops/audit/archive/targets.h"

struct page {
    const struct search *search;
    enum language language;
    long offset_s; /* of the local time zone from UTC */
};

#define SAY(page, english, vietnamese) ((page)->language == LANGUAGE_ENGLISH ? english : vietnamese)

static const char STYLE[] =
    "body{font:11pt/1.5 system-ui,sans-serif;color:#111;background:#fff;max-width:62em;"
    "margin:2em auto;padding:0 1em;overflow-wrap:break-word}"
    "h1{font-size:1.6em}h2{font-size:1.15em;margin:1.8em 0 .2em;break-after:avoid}"
    "p{margin:.4em 0}table{width:100%;border-collapse:collapse;table-layout:fixed;font-size:.92em}"
    "th,td{border:1px solid #999;padding:.3em .5em;text-align:left;vertical-align:top}"
    "th{background:#eee}th:nth-child(-n+4){width:13%}tr{break-inside:avoid}"
    /* A narrow screen shows each row on three lines, so that no column is hidden. */
    "@media screen and (max-width:54em){tr{display:grid;grid-template-columns:50% 50%;"
    "border:1px solid #999;margin-bottom:.4em}th,td{border:0}th:nth-child(n){width:auto}}"
    "@page{size:A4;margin:16mm}@media print{body{margin:0;padding:0;font-size:10pt}}";

static void escaped_print(const char *text)
{
    for (; *text != '\0'; text++) {
        if (strchr("<>&\"'", *text) != NULL)
            printf("&#%d;", *text);
        else
            putchar(*text);
    }
}

static const char *time_text(const struct page *page, uint64_t time_ms, struct small_text *text)
{
    time_t seconds = (time_t)(kho_min(time_ms, ARCHIVE_TIME_MAX_MS) / 1000) + page->offset_s;
    struct tm fields;
    gmtime_r(&seconds, &fields);
    strftime(text->text, sizeof text->text, SAY(page, "%Y-%m-%d %H:%M:%S", "%H:%M:%S %d/%m/%Y"),
             &fields);
    return text->text;
}

/* Prints a period, whose start is unknown if it is 0, and which has not ended if it is UINT64_MAX.
 */
static void period_print(const struct page *page, uint64_t from_ms, uint64_t until_ms)
{
    struct small_text from, until;
    printf(SAY(page, "from %s to %s", "từ %s đến %s"),
           from_ms != 0 ? time_text(page, from_ms, &from)
                        : SAY(page, "the start of this log", "khi bắt đầu ghi nhật ký này"),
           until_ms != UINT64_MAX ? time_text(page, until_ms, &until) : SAY(page, "now", "nay"));
}

/* --- The accesses ----------------------------------------------------------------------------- */

/* Prints a cell with a text from the archive, unless it is `secret`. The id of a case looks like no
 * text at all, because a mark would reveal the hold. */
static void cell_print(const struct page *page, const char *text, bool secret)
{
    fputs("<td>", stdout);
    if (text[0] == '\0' || search_reveals_case(page->search, text))
        printf("<i>%s</i>", SAY(page, "not stated", "không nêu"));
    else if (secret)
        printf("<i>%s</i>", SAY(page, "withheld", "không công bố"));
    else
        escaped_print(text);
}

/* Returns the next access that shares a row with this one, or NULL. */
static const struct access *row_next(const struct page *page, const struct access *access)
{
    const struct access *end = page->search->accesses + page->search->access_count;
    for (const struct access *next = access + 1; next < end; next++)
        if (next->section == access->section)
            return next->continues ? next : NULL;
    return NULL;
}

static const char *collection_of(const struct page *page, const struct access *access)
{
    const char *name = search_given_name(sites_origin(page->search, access), access->collection);
    return name != NULL ? name : SAY(page, "all", "tất cả");
}

/* Prints a cell that names each collection of a row once, and returns their number. */
static size_t collections_print(const struct page *page, const struct access *row)
{
    size_t count = 0;
    for (const struct access *part = row; part != NULL; part = row_next(page, part)) {
        const struct access *first = row;
        while (first != part && strcmp(collection_of(page, first), collection_of(page, part)) != 0)
            first = row_next(page, first);
        if (first != part)
            continue;
        fputs(count++ == 0 ? "<td>" : ", ", stdout);
        escaped_print(collection_of(page, part));
    }
    return count;
}

static void deeds_print(const struct page *page, const struct access *row, bool with_collections)
{
    for (const struct access *part = row; part != NULL; part = row_next(page, part)) {
        struct small_text until;
        struct access shown = *part;
        shown.time_ms = row->time_ms; /* so that a later part states its time */
        char *deeds =
            access_describe(&shown, page->language, time_text(page, part->until_ms, &until));
        fputs(part == row ? "<td>" : "<br>", stdout);
        if (with_collections)
            escaped_print(collection_of(page, part));
        printf("%s%s", with_collections ? ": " : "", deeds);
        free(deeds);
    }
    putchar('\n');
}

static void row_print(const struct page *page, const struct access *access)
{
    struct sender sender = access_sender(access);

    /* A row has one access and those that continue it. Its cells are the time, the collections, the
     * service, the purpose, the actor and what was done. */
    struct small_text time;
    printf("<tr><td>%s", time_text(page, access->time_ms, &time));
    size_t collections = collections_print(page, access);

    /* Admins choose the ids of cases, so those must hide no name. */
    fputs("<td>", stdout);
    escaped_print(sender.name.text);
    if (strcmp(sender.role, kho_role_name(KHO_ROLE_ADMIN)) == 0)
        printf(" (%s)", SAY(page, "administrator", "quản trị viên"));

    /* A purpose that no grant has is known only by its hash, which tells the reader nothing. */
    cell_print(page, sender.purpose.text, sender.purpose.text[0] == '#');
    /* The actor of an uncertain access may name another citizen's case. */
    cell_print(page, sender.actor.text, access->uncertain);
    deeds_print(page, access, collections > 1);
}

static void section_print(const struct page *page, enum access_section section)
{
    static const char *const explanations[SECTIONS][LANGUAGES] = {
        [SECTION_DIRECT] =
            {"These requests were aimed at your data, or at a small set of records "
             "that includes it.",
             "Các yêu cầu này nhắm đến dữ liệu của Ông/Bà, hoặc một nhóm nhỏ bản ghi "
             "có dữ liệu đó."},
        [SECTION_BULK] =
            {"These requests covered much or all of the register, as an export or a "
             "backup does. One that has read your record may still have been aimed at it.",
             "Các yêu cầu này đọc phần lớn hoặc toàn bộ cơ sở dữ liệu, chẳng hạn để "
             "trích xuất hoặc sao lưu. Yêu cầu đã đọc hồ sơ vẫn có thể nhằm riêng vào hồ sơ đó."},
        [SECTION_MAINTENANCE] = {
            "An administrator has declared these requests to be checks or repairs of the system's "
            "copies. They did not return the contents of your records.",
            "Quản trị viên khai báo các yêu cầu này là để kiểm tra hoặc sửa các bản sao của hệ "
            "thống. Các yêu cầu này không trả về nội dung bản ghi của Ông/Bà."}};

    size_t rows = 0;
    printf("<section><h2>%s</h2>\n<p>%s\n", section_title(section, page->language),
           explanations[section][page->language]);
    for (size_t i = 0; i < page->search->access_count; i++) {
        const struct access *access = &page->search->accesses[i];

        /* An access that continues the preceding one has been printed in that one's row. */
        if (access->section != section || access->continues)
            continue;
        if (rows++ == 0)
            printf("<table><thead><tr>%s<tbody>\n",
                   SAY(page,
                       "<th>Time<th>Collection<th>Service<th>Purpose<th>Official and case<th>What "
                       "it did",
                       "<th>Thời điểm<th>Tập dữ liệu<th>Bên truy cập"
                       "<th>Mục đích<th>Cán bộ, hồ sơ<th>Thao tác"));
        row_print(page, access);
    }

    if (rows > 0)
        fputs("</table>", stdout);
    else if (search_is_complete(page->search))
        fputs(SAY(page, "<p><b>None is recorded.</b>", "<p><b>Không ghi nhận lượt nào.</b>"),
              stdout);
    else
        fputs(SAY(page,
                  "<p><b>The log is incomplete, so it cannot show whether there were any.</b>",
                  "<p><b>Nhật ký không đầy đủ, nên không thể xác định có lượt nào hay không.</b>"),
              stdout);
    puts("</section>");
}

/* --- What the page may lack ------------------------------------------------------------------- */

/* Prints an item of the list of omissions, and returns 1. */
static size_t omission_print(const struct page *page, const char *what, uint64_t from_ms,
                             uint64_t until_ms)
{
    printf("<li><b>%s ", what);
    period_print(page, from_ms, until_ms);
    puts(".</b>");
    return 1;
}

/* Prints the known gaps, periods without auditing and damage, because of which accesses may be
 * missing from the page. Returns 0 if there are none. */
static size_t omissions_print(const struct page *page, const struct search *search)
{
    const char *elsewhere =
        SAY(page, "Another site may have served the data, and its log is not included",
            "Dữ liệu có thể đã được phục vụ ở một trung tâm khác mà trang này không có nhật ký");
    const char *lost =
        SAY(page, "A server's log may be incomplete", "Nhật ký của một máy chủ có thể bị thiếu");
    size_t count = 0;
    for (size_t i = 0; i < search->gap_count; i++)
        count += omission_print(page, search->gaps[i].elsewhere ? elsewhere : lost,
                                search->gaps[i].from_ms, search->gaps[i].until_ms);

    /* A removed node may have logged more after its last collection. Shard 0 stands for its whole
     * node. A chain that was never collected is among the gaps, until the retention period has
     * removed its time. */
    for (uint32_t i = 0; i < search->head.chain_count; i++) {
        const struct chain *chain = &search->head.chains[i];
        if (chain->shard == 0 && lacks_end_of(search, chain))
            count +=
                omission_print(page,
                               SAY(page, "A server was removed, and its log was not collected",
                                   "Một máy chủ đã ngừng sử dụng và không được thu thập nhật ký"),
                               chain->collected_ms, UINT64_MAX);
    }

    for (size_t i = 0; i < search->unaudited_count; i++)
        count += omission_print(
            page, SAY(page, "Accesses were not logged", "Hệ thống không ghi nhật ký truy cập"),
            search->unaudited[i].from_ms, search->unaudited[i].until_ms);

    for (size_t i = 0; i < search->ungrouped_count; i++) {
        uint64_t gone_ms = search->ungrouped[i].known->gone_ms;
        count += omission_print(
            page,
            SAY(page,
                "Some of the data was not stored by identifier, so accesses to it may be missing",
                "Một phần dữ liệu không được lưu theo mã tra cứu, nên có thể thiếu các lượt truy "
                "cập"),
            0, gone_ms != 0 ? gone_ms : UINT64_MAX);
    }

    /* The nodes log a note when auditing changes. That reveals even a change whose map the
     * collector has missed, and which is therefore not among the periods above. */
    if (search->note_count > 0)
        count += omission_print(
            page,
            SAY(page, "Logging was turned off, turned on or changed at least once",
                "Việc ghi nhật ký đã được tắt, bật hoặc thay đổi ít nhất một lần"),
            search->notes[0].time_ms, search->notes[search->note_count - 1].until_ms);

    if (search->damaged_volumes > 0)
        printf("<li><b>%s</b>\n", SAY(page, "Parts of the log are missing or unreadable.",
                                      "Một phần nhật ký bị mất hoặc không đọc được."));
    return count + search->damaged_volumes;
}

static void limits_print(const struct page *page)
{
    printf("<section><h2>%s</h2><ul>\n",
           SAY(page, "How complete this page is", "Mức độ đầy đủ của thông tin"));
    size_t omissions = 0;
    bool is_collected = true;
    for (const struct search *site = page->search; site != NULL; site = site->next) {
        const struct chain *slowest = slowest_chain(&site->head);
        is_collected &= slowest != NULL && slowest->collected_ms != 0;
        omissions += omissions_print(page, site);
    }

    if (!is_collected)
        printf("<li><b>%s</b>\n", SAY(page, "The logs of some servers have not been collected yet.",
                                      "Nhật ký của một số máy chủ chưa được thu thập."));
    else if (omissions == 0)
        printf("<li>%s\n",
               SAY(page, "The log has no known gap in this period.",
                   "Không phát hiện gián đoạn nào của nhật ký trong khoảng thời gian này."));

    puts(SAY(page,
             "<li>The purpose, the official and the case are as the service has stated them. The "
             "system has not verified the official or the case. “Not stated” can also mean that "
             "the text may not be disclosed.\n"
             "<li>Consecutive direct accesses of the same service, purpose and official share one "
             "line, and so do repeated bulk reads or maintenance. An operation counts each time "
             "that it was served, for example again after a network fault. An “uncertain” line may "
             "concern another person.\n"
             "<li>A look-up or a listing can show a record's properties: its name, size and dates, "
             "and a file's description. It can also show a checksum. <b>With the checksum, "
             "contents that are easy to guess, such as a date of birth, can be worked out.</b>\n"
             "<li>The log does not show what was later done with data that had been read, exported "
             "or backed up. This page never shows whether a copy is kept for legal proceedings, or "
             "who has used it.",
             "<li>Mục đích, tên cán bộ và hồ sơ do bên truy cập tự khai báo. Hệ thống không xác "
             "minh tên cán bộ và hồ sơ. “Không nêu” cũng có thể có nghĩa là nội dung không được "
             "công bố.\n"
             "<li>Các lượt truy cập trực tiếp liền nhau của cùng bên truy cập, mục đích và cán bộ "
             "được gộp thành một dòng; các lượt đọc hàng loạt hoặc bảo trì lặp lại cũng vậy. Một "
             "thao tác có thể được tính nhiều lần, chẳng hạn khi mạng gặp sự cố. Dòng ghi “chưa "
             "chắc chắn” có thể liên quan đến người khác.\n"
             "<li>Khi tra cứu hoặc liệt kê, bên truy cập có thể thấy thuộc tính của bản ghi (tên, "
             "kích thước, các mốc thời gian, phần mô tả tệp) và mã kiểm tra. <b>Từ mã kiểm tra có "
             "thể suy ra những nội dung dễ đoán, chẳng hạn ngày sinh.</b>\n"
             "<li>Nhật ký không cho biết dữ liệu được sử dụng ra sao sau khi đã được xem, trích "
             "xuất hoặc sao lưu. Trang này không cho biết có bản sao được bảo lưu phục vụ tố tụng "
             "hay không, và ai đã sử dụng bản sao đó."));
    puts("</ul></section>");
}

/* Prints what was searched, so that the reader does not take the page for all of their data. */
static void scope_print(const struct page *page, bool group)
{
    printf("<p>%s: <b>", SAY(page, "Collections of data", "Các tập dữ liệu được tra cứu"));
    for (size_t i = 0; i < page->search->name_count; i++) {
        fputs(i > 0 ? ", " : "", stdout);
        escaped_print(page->search->names[i]);
    }
    printf("</b>. %s\n",
           SAY(page, "This page does not cover your data in any other collection.",
               "Trang này không bao gồm dữ liệu của Ông/Bà trong các tập dữ liệu khác."));
    if (!group)
        puts(SAY(page, "It covers only the records that have exactly this identifier.",
                 "Chỉ những bản ghi có đúng mã này được tra cứu."));
}

void citizen_page_print(const struct search *search, const char *key, bool group,
                        enum language language)
{
    time_t now = time(NULL);
    struct tm local;
    struct small_text text;
    localtime_r(&now, &local);
    const struct page page = {search, language, local.tm_gmtoff};

    const char *title =
        SAY(&page, "Who has accessed your data", "Lịch sử truy cập dữ liệu cá nhân");
    printf("<!DOCTYPE html>\n<html lang=\"%s\"><meta charset=\"utf-8\">\n"
           "<meta http-equiv=\"Content-Security-Policy\" content=\"default-src 'none'; style-src "
           "'unsafe-inline'\">\n<meta name=\"viewport\" content=\"width=device-width\">\n"
           "<title>%s</title>\n<style>%s</style>\n<header><h1>%s</h1>\n<p>%s: <b>",
           SAY(&page, "en", "vi"), title, STYLE, title, SAY(&page, "Identifier", "Mã tra cứu"));
    escaped_print(key);
    puts("</b>");
    scope_print(&page, group);

    printf("<p>%s: ", SAY(&page, "Period", "Khoảng thời gian"));

    const struct period period = searched_period(search);
    if (period.from_ms <= period.until_ms)
        period_print(&page, period.from_ms, period.until_ms);
    else
        printf("<b>%s</b>", SAY(&page, "the log does not cover the requested period",
                                "nhật ký không có dữ liệu cho khoảng thời gian được yêu cầu"));

    printf("\n<p>%s %s. ", SAY(&page, "Issued at", "Lập lúc"),
           time_text(&page, (uint64_t)now * 1000, &text));

    /* %z gives "+0700", which is shown as "UTC+07:00". */
    strftime(text.text, sizeof text.text, "%z", &local);
    printf("%s UTC%.3s:%s.</header>\n",
           SAY(&page, "All times are in", "Thời gian tính theo múi giờ"), text.text, text.text + 3);

    for (int section = 0; section < SECTIONS; section++)
        section_print(&page, (enum access_section)section);
    limits_print(&page);
}
