/* calls.h: the calls that the admin's library adds to the client core. They run on a client of
 * lib/client.h, follow its conventions, and do no I/O either. */
#ifndef KHO_CLIENT_ADMIN_CALLS_H
#define KHO_CLIENT_ADMIN_CALLS_H

#include "client/admin/cluster/bootstrap.h"
#include "client/admin/cluster/health.h"
#include "client/admin/cluster/lease.h"
#include "client/admin/cluster/set_authority.h"
#include "client/admin/cluster/status.h"
#include "client/admin/cluster/verify_deep.h"
#include "client/admin/membership/membership.h"
#include "client/admin/membership/readmit.h"
#include "client/admin/membership/rebalance_status.h"
#include "client/admin/repair/repair.h"
#include "client/admin/security/audit.h"
#include "client/admin/security/change.h"
#include "client/admin/security/principals.h"
#include "client/lib/client.h"

#endif
