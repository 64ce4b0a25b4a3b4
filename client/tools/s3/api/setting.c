/* setting.c: the settings of buckets and objects, such as ACLs, tags and encryption.
 *
 * No request can change a setting, but many tools read them, or set them to their defaults. So the
 * gateway describes what kho does, and accepts a request that asks for nothing else. */
#include "client/tools/s3/api/operations.h"

#include "client/tools/ops/base/text.h"
#include "client/tools/s3/api/record.h"
#include "client/tools/s3/protocol/document.h"

#define OWNER "<ID>kho</ID><DisplayName>kho</DisplayName>"

static const struct setting {
    const char *name;
    enum s3_error absent;  /* the response to a get if the setting does not exist */
    const char *root;      /* of its document; NULL if it never exists */
    const char *content;   /* NULL if it varies, in which case every put is refused */
    const char *essential; /* an element that a put must not omit, or NULL */
} SETTINGS[] = {
    {"accelerate", S3_OK, "AccelerateConfiguration", "", NULL},
    {"acl", S3_OK, "AccessControlPolicy",
     "<Owner>" OWNER "</Owner><AccessControlList><Grant><Grantee xmlns:xsi="
     "\"http://www.w3.org/2001/XMLSchema-instance\" xsi:type=\"CanonicalUser\">" OWNER
     "</Grantee><Permission>FULL_CONTROL</Permission></Grant></AccessControlList>",
     "Permission"},
    {"cors", S3_NO_SUCH_CORS, "CORSConfiguration", NULL, NULL},
    {"encryption", S3_NO_SUCH_ENCRYPTION, "ServerSideEncryptionConfiguration",
     "<Rule><ApplyServerSideEncryptionByDefault><SSEAlgorithm>AES256</SSEAlgorithm>"
     "</ApplyServerSideEncryptionByDefault><BucketKeyEnabled>false</BucketKeyEnabled></Rule>",
     "SSEAlgorithm"},
    {"lifecycle", S3_NO_SUCH_LIFECYCLE, "LifecycleConfiguration", NULL, NULL},
    {"location", S3_OK, "LocationConstraint", "", NULL},
    {"logging", S3_OK, "BucketLoggingStatus", "", NULL},
    {"notification", S3_OK, "NotificationConfiguration", "", NULL},
    {"object-lock", S3_NO_SUCH_OBJECT_LOCK, NULL, NULL, NULL},
    {"ownershipControls", S3_OK, "OwnershipControls",
     "<Rule><ObjectOwnership>BucketOwnerPreferred</ObjectOwnership></Rule>", NULL},
    {"policy", S3_NO_SUCH_POLICY, NULL, NULL, NULL},
    {"policyStatus", S3_OK, "PolicyStatus", "<IsPublic>false</IsPublic>", NULL},
    {"publicAccessBlock", S3_OK, "PublicAccessBlockConfiguration",
     "<BlockPublicAcls>true</BlockPublicAcls><BlockPublicPolicy>true</BlockPublicPolicy>"
     "<IgnorePublicAcls>true</IgnorePublicAcls><RestrictPublicBuckets>true</RestrictPublicBuckets>",
     NULL},
    {"replication", S3_NO_SUCH_REPLICATION, NULL, NULL, NULL},
    {"requestPayment", S3_OK, "RequestPaymentConfiguration", "<Payer>BucketOwner</Payer>", NULL},
    {"tagging", S3_NO_SUCH_TAG_SET, "Tagging", "<TagSet></TagSet>", NULL},
    {"versioning", S3_OK, "VersioningConfiguration", "", NULL},
    {"website", S3_NO_SUCH_WEBSITE, NULL, NULL, NULL},
};

static const struct setting *setting_of(const struct call *call)
{
    size_t i = 0;
    while (i < KHO_COUNT_OF(SETTINGS) && call_parameter(call, SETTINGS[i].name) == NULL)
        i++;
    KHO_ASSERT(i < KHO_COUNT_OF(SETTINGS));
    return &SETTINGS[i];
}

static bool exists(const struct call *call, const struct setting *setting)
{
    switch (setting->absent) {
    case S3_NO_SUCH_CORS:
        return call->api->cors_origins != NULL;
    case S3_NO_SUCH_ENCRYPTION:
        return call->api->is_encrypted;
    case S3_NO_SUCH_LIFECYCLE:
        return call->bucket.info.retention_s != 0;
    default:
        return setting->absent == S3_OK;
    }
}

/* Checks that the request's key exists or, if it names none, that its bucket is granted. */
static bool target_check(struct call *call)
{
    return call->request->key != NULL ? record_open(call, &call->bucket, call->name, false)
                                      : call_check(call, call->bucket.granted ? 0 : KHO_EDENIED);
}

static void cors_describe(const struct call *call, struct xml *xml)
{
    const char *origins = call->api->cors_origins;
    xml_open(xml, "CORSRule");
    for (char *rest = s3_copy(call->request, origins, strlen(origins)); rest != NULL;)
        xml_text(xml, "AllowedOrigin", strsep(&rest, ","));
    for (enum s3_method method = S3_GET; method <= S3_DELETE; method++)
        xml_text(xml, "AllowedMethod", s3_methods[method]);
    xml_markup(xml, "<AllowedHeader>*</AllowedHeader><ExposeHeader>*</ExposeHeader>");
}

/* S3 counts in whole days, and deletes an object within a day after them. The retention is rounded
 * down, so that no caller expects an object to last longer than it does. */
static void lifecycle_describe(const struct call *call, struct xml *xml)
{
    xml_open(xml, "Rule");
    xml_markup(xml, "<ID>retention</ID><Filter><Prefix/></Filter><Status>Enabled</Status>");
    xml_open(xml, "Expiration");
    xml_number(xml, "Days", call->bucket.info.retention_s / DAY_S);
}

bool setting_get(struct call *call)
{
    const struct setting *setting = setting_of(call);
    struct xml xml;
    if (!target_check(call))
        return false;
    if (!exists(call, setting) && call->request->key == NULL)
        return s3_fail(call->request, setting->absent);

    xml_begin(&xml, setting->root);
    if (setting->content != NULL)
        xml_markup(&xml, setting->content);
    else if (setting->absent == S3_NO_SUCH_CORS)
        cors_describe(call, &xml);
    else
        lifecycle_describe(call, &xml);
    return s3_respond_xml(call->request, &xml);
}

/* Accepts an element that the setting's content has too. `arg` is a copy of the setting, whose
 * member `essential` is cleared once that element has been seen. */
static bool on_element(const char *item, const char *field, const char *text, void *arg)
{
    struct setting *setting = arg;
    const char *name = field != NULL ? field : item;
    char markup[2 * DOCUMENT_TEXT_MAX];
    snprintf(markup, sizeof markup, ">%s</%s>", text[strspn(text, " \t\r\n")] != '\0' ? text : "",
             name);
    if (name_list_has(setting->essential, name))
        setting->essential = NULL;
    /* There is only one owner, so every rule of ownership has the same effect. */
    return strstr(setting->content, markup) != NULL ||
           name_list_has("DisplayName,ObjectOwnership", name);
}

static bool respond_unchanged(struct call *call, bool is_satisfied, unsigned status)
{
    if (!is_satisfied)
        return s3_fail_with(call->request, S3_NOT_IMPLEMENTED,
                            "The setting '%s' cannot be changed through S3.",
                            setting_of(call)->name);
    return target_check(call) && s3_respond(call->request, status);
}

bool setting_put(struct call *call)
{
    struct setting setting = *setting_of(call);
    const struct s3_body *body = &call->request->body;
    /* Headers can state an ACL too, and api.c has refused all but private ones. */
    if (body->len == 0)
        return respond_unchanged(call, strcmp(setting.name, "acl") == 0, 200);
    bool is_satisfied = setting.content != NULL &&
                        (exists(call, &setting) || setting.essential == NULL) &&
                        document_parse_nested((const char *)body->bytes, body->len, setting.root,
                                              on_element, &setting);
    return respond_unchanged(call, is_satisfied && setting.essential == NULL, 200);
}

bool setting_delete(struct call *call)
{
    return respond_unchanged(call, !exists(call, setting_of(call)), 204);
}
