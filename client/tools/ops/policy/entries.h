/* entries.h: the text form of a policy, which is a list of entries such as "retention = 5y".
 *
 * A policy file has one line per entry, and a plan is the difference between two lists. A value has
 * one spelling, which depends on neither the clock nor the time zone. One table in entries.c
 * describes the settings of a collection. */
#ifndef KHO_CLIENT_TOOLS_OPS_POLICY_ENTRIES_H
#define KHO_CLIENT_TOOLS_OPS_POLICY_ENTRIES_H

#include "client/tools/ops/policy/document.h"

enum policy_subject {
    POLICY_COLLECTION, /* the word is "collection", "hold", "ledger" or "trash"; the value its state
                        */
    POLICY_SETTING,
    POLICY_GRANT,
    POLICY_AUDITOR,
    POLICY_LIMIT,
    POLICY_REVOCATION
};

enum { POLICY_TEXT_SIZE = 128 };
/* All members before `value` identify an entry. */
struct policy_entry {
    char collection[65]; /* empty in the cluster-wide part */
    enum policy_subject subject;
    const char *word;             /* static, such as "retention" or "grant" */
    char key[POLICY_TEXT_SIZE];   /* such as "tax purpose=assessment"; empty for a setting */
    char value[POLICY_TEXT_SIZE]; /* such as "rights=read until=2030-12-31" */
    bool is_default;              /* it is a setting that has its default value */
    unsigned flag; /* a setting's KHO_SET_* flag, or 0 if it cannot change after the creation */
};

/* Returns the sorted entries of a policy, for the caller to free. kho chooses the settings of the
 * reserved collections, which include holds, ledgers and the trash, so those have no entries. */
struct policy_entry *policy_entries(const struct kho_policy *policy, size_t *ret_count);
/* Compares the identities of two `struct policy_entry`, as qsort() expects. */
int policy_entry_compare(const void *a, const void *b);
/* Returns true if both policies have the same entries with the same values. */
bool policy_equal(const struct kho_policy *a, const struct kho_policy *b);

/* Returns the entry of a collection's setting `word`, which must be the name of a setting. */
struct policy_entry policy_setting(const struct kho_collection_info *collection, const char *word);
/* Gives a collection the setting "`word` = `text`". Returns 0 or OPS_EUSAGE. */
int policy_setting_parse(struct kho_collection_info *collection, const char *word, const char *text,
                         struct policy_entry *ret_entry, struct ops_error *error);
/* Adds the entry "`word` = `text`" to a policy, without looking for a duplicate. `collection` is
 * the policy's collection to which it belongs, or NULL. Returns 0 or OPS_EUSAGE. */
int policy_entry_parse(struct kho_policy *policy, struct kho_collection_info *collection,
                       const char *word, const char *text, struct policy_entry *ret_entry,
                       struct ops_error *error);
/* Returns true if an encoded map has this policy, and the same collections behind it. */
bool policy_is_of_map(const void *map, size_t len, const struct kho_policy *policy);

#endif
