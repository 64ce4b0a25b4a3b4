/* job_record.h: what the long-lived jobs report about themselves in the reserved collection
 * (reserved.h). A record is stored as a JSON object with the members of its struct. Times are in
 * milliseconds since 1970. */
#ifndef KHO_CLIENT_TOOLS_OPS_HEALTH_JOB_RECORD_H
#define KHO_CLIENT_TOOLS_OPS_HEALTH_JOB_RECORD_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <internal/api/security.h>

#include "client/tools/ops/base/text.h"

/* The repair job and the mirror renew their records at least every HEALTH_JOB_REFRESH_MS, even
 * while they are idle. */
enum { HEALTH_JOB_REFRESH_MS = 60000, HEALTH_JOB_STALE_MS = 3 * HEALTH_JOB_REFRESH_MS };
/* The other jobs that work all the time may be silent for this long. */
enum { HEALTH_JOB_SILENT_MS = 10 * HEALTH_JOB_REFRESH_MS };
enum { JOB_TEXT_SIZE = 129 };

enum job_state { JOB_IDLE, JOB_RUNNING, JOB_FAILED, JOB_STATES };
extern const char *const job_state_names[JOB_STATES];

/* How far an unfinished pass has come, so that the next process can continue it. It is zero if no
 * pass is unfinished, and is then not stored. */
struct pass_progress {
    uint64_t begun_at_ms;
    uint32_t unit;      /* the id of the current collection */
    uint8_t cursor[16]; /* the position within that, as the job defines it */
    bool failed;        /* something has failed so far, and the pass will not return to it */
};

struct repair_record {
    /* A text that is not printable ASCII is stored and read as "". */
    char holder[JOB_TEXT_SIZE]; /* the process that holds the repair lease */
    char code[JOB_TEXT_SIZE];   /* status_code_name() of the last repair's result */
    enum job_state state;
    uint64_t updated_at_ms;
    /* These describe the running repair, or else the last one that found work. */
    uint64_t partitions, partitions_done, records_copied, bytes_copied;
    uint64_t seconds_left;   /* of the running repair, at its rate so far; 0 if it is unknown */
    uint64_t finished_at_ms; /* when the last repair that found work ended, or 0 */
    /* The last expiry pass that succeeded: when it ended, or 0, and how many records it deleted. */
    uint64_t expiry_at_ms, records_expired;
    uint64_t expiry_failures; /* the expiry passes that have failed since `expiry_at_ms` */
    /* When the last sweep that succeeded ended, or 0, and how many have failed since. */
    uint64_t sweep_at_ms, sweep_failures;
    uint64_t bytes_swept;    /* the size of what this daemon's sweeps have deleted */
    uint64_t objects_broken; /* the objects that the last sweep found to be incomplete or invalid */
    struct pass_progress expiry, sweep;
    /* What the daemon knows about the map authority. A stored record may lack these. */
    char etcd[JOB_TEXT_SIZE]; /* status_code_name() of reading the map from etcd, or "" */
    bool changes_fail;        /* its regular changes of the map keep failing */
};

/* The certificate with which a job runs. It is zero if the job has none, or has not reported it. */
struct job_certificate {
    enum kho_role role;
    char name[KHO_PRINCIPAL_NAME_MAX + 1];
    uint64_t begins_at_ms, ends_at_ms;
};
/* Reads the certificate in the directory `certs`. The result is zero if that is NULL or fails. */
struct job_certificate job_certificate_read(const char *certs);

/* The latest successful run of a job, such as a collection's backup, and any failure since. */
struct run_record {
    uint64_t point;             /* the backup's point, or the number of flaws in an audit archive */
    uint64_t started_at_ms;     /* 0 if there is none */
    uint64_t valid_ms;          /* the next success is overdue this long after that; 0 for never */
    uint64_t failed_at_ms;      /* when a later run last failed, or 0 */
    uint64_t directory;         /* the id of a watched directory (directory_watch.h), or 0 */
    uint64_t dataset;           /* see job_report_is_of() */
    uint64_t position;          /* how far an audit archive has been written, or 0 */
    uint64_t volume_percent;    /* how full its file system is; 0 if the stored record lacks it */
    char code[JOB_TEXT_SIZE];   /* status_code_name() of that failure, or "" */
    char target[JOB_TEXT_SIZE]; /* "", or a job's target, whose hash is then `point` */
    char subject[JOB_TEXT_SIZE]; /* "", or what the failure concerns, such as a file */
    uint64_t rotation_ms;        /* how long the job takes to check all old files again, or 0 */
    /* When the directory's latest off-site copy was taken, or 0, and when the next is overdue. The
     * latter is 0 if the directory is not copied. A stored record may lack both. */
    uint64_t offsite_at_ms, offsite_due_ms;
    /* When a collection's first backup last said that it is running or about to, or 0. */
    uint64_t running_at_ms;
    /* Only a report that the job renews in each of its runs has this. */
    struct job_certificate certificate;
    /* NULL, or the borrowed alarms of a target. Only run_record_decode_alarms() reads them. */
    const struct alarm_report *alarms;
};
/* The codes of a watched directory. The first ends when the expected directory is back. Only a
 * waiver ends the second, because new files soon make up for the number of the lost ones. */
#define DIRECTORY_OTHER  "OTHER"
#define DIRECTORY_SHRUNK "SHRUNK"
/* The code of a run whose result lacks something, which its subject describes. */
#define RUN_INCOMPLETE "INCOMPLETE"
/* Marks a record with RUN_INCOMPLETE, unless `flaw` is "" or the record has a failure. */
void run_record_add_flaw(struct run_record *record, const char *flaw, uint64_t at_ms);
/* Returns the record of a run that has just ended with `status`. */
struct run_record run_record_of(int status, uint64_t valid_ms);
/* Returns the empty record of a data set whose name has a report about another one. No earlier
 * waiver of that name applies to it. */
struct run_record run_record_of_new_dataset(uint64_t dataset);
/* Returns the text that a waiver of the record must hold. It changes with each success. */
const char *run_record_stamp(const struct run_record *record, struct small_text *text);
/* Returns true if the `len` untrusted bytes of `waiver` are that text. */
bool run_record_is_waived(const struct run_record *record, const void *waiver, size_t len);

/* The mirror of a collection writes this to both its source and its target cluster. */
struct mirror_record {
    bool is_target; /* this cluster holds the copy */
    bool promoted;  /* the copy was promoted, so this source is outdated */
    bool filling;   /* all records are being copied */
    uint64_t updated_at_ms;
    uint64_t copied_until_ms; /* the copy has every write from before this time; 0 if unknown */
    uint64_t dataset;         /* see job_report_is_of() */
    char flaw[JOB_TEXT_SIZE]; /* "", or what the target lacks apart from the lag */
};

/* The key of a collection's report has its name, which may pass to another collection. The report
 * therefore names the data set too. This returns false if that member, `reported`, shows that the
 * report is not about `dataset`. It is 0 in a report that names no data set. */
bool job_report_is_of(uint64_t reported, uint64_t dataset);

/* These return the stored form, for the caller to free. */
char *repair_record_encode(const struct repair_record *record);
char *run_record_encode(const struct run_record *record);
char *mirror_record_encode(const struct mirror_record *record);

/* These return false if a member is missing, has the wrong type or is negative. The record is then
 * undefined. */
bool repair_record_decode(const void *bytes, size_t len, struct repair_record *ret_record);
bool run_record_decode(const void *bytes, size_t len, struct run_record *ret_record);
bool mirror_record_decode(const void *bytes, size_t len, struct mirror_record *ret_record);
/* Returns the alarms of a stored run_record (alarm_report.h), without any invalid summaries. */
struct alarm_report run_record_decode_alarms(const void *bytes, size_t len);
/* Sets the two off-site times if the playbook's offsite.py has left its report in `dir`. Returns
 * false if that report is damaged or cannot be read. The times are then undefined. */
bool run_record_load_offsite(struct run_record *record, const char *dir);

/* Returns the seconds between `at_ms` and `now_ms`, rounded up. The difference is absolute, because
 * a timestamp in the future would otherwise hide that a job has stopped. */
uint64_t job_age_s(uint64_t at_ms, uint64_t now_ms);
/* Returns true if a record's age, as job_age_s() defines it, exceeds HEALTH_JOB_STALE_MS. */
bool job_is_stale(uint64_t updated_at_ms, uint64_t now_ms);

#endif
