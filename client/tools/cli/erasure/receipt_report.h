/* receipt_report.h: what `kho erase` and `kho receipt verify` print about receipts. */
#ifndef KHO_CLIENT_TOOLS_CLI_ERASURE_RECEIPT_REPORT_H
#define KHO_CLIENT_TOOLS_CLI_ERASURE_RECEIPT_REPORT_H

#include <internal/program/args.h>
#include <jansson.h>
#include <kho/erasure.h>

#define RECEIPT_CA_OPTION                                                                          \
    {"ca", "FILE", "Verify receipts with the CA certificates in FILE (default: those of --certs)."}

struct receipt_report {
    json_t *receipts; /* the array of receipts for the JSON result; NULL without --json */
    bool show_keys;
    size_t complete, open, invalid;
    size_t keys; /* the total number of keys in the valid receipts */
};

void receipt_report_init(struct receipt_report *report, const struct args *args);
/* Prints a verified receipt, or adds it to the JSON result. */
void receipt_report_add(struct receipt_report *report, const char *path,
                        const struct kho_receipt *receipt);
/* Counts a file that is not a valid receipt, and adds it to the JSON result. */
void receipt_report_invalid(struct receipt_report *report, const char *path, const char *error);
/* Prints the totals, or sets the JSON result. */
void receipt_report_fini(struct receipt_report *report);

/* Returns the file or directory with the CAs that verify receipts, or NULL after printing an
 * error. */
const char *receipt_ca(const struct args *args);

#endif
