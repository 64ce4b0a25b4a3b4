/* codes.c: see codes.h. */
#include "client/tools/ops/health/codes/codes.h"

const struct finding_kind finding_kinds[] = {
#define FINDING(name, level, ...) {.code = #name, .severity = SEVERITY_##level, __VA_ARGS__},
#include "client/tools/ops/health/codes/findings.def"
};

const struct remedy finding_remedies[] = {
#define REMEDY(name, ...) [REMEDY_##name] = {.code = #name, __VA_ARGS__},
#include "client/tools/ops/health/codes/remedies.def"
};
