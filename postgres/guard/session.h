/*
 * This part of aiondb_guard.c tells aiondb-ha proxy the state of a session, in two ways:
 *
 *  - aiondb_guard.session lists its settings on request, because no view has them all.
 *  - With aiondb_guard.report, the server sends aiondb_guard.state before the end of each answer that
 *    has changed it. So the proxy knows the session when the server dies a moment later.
 */
#include "access/htup_details.h"
#include "catalog/pg_authid.h"
#include "catalog/pg_language.h"
#include "lib/stringinfo.h"
#include "utils/acl.h"
#include "utils/builtins.h"
#include "utils/memutils.h"
#include "utils/syscache.h"

#define STATE_NAME		"aiondb_guard.state"
#define COMPUTED_FLAGS	(GUC_NO_SHOW_ALL | GUC_NO_RESET_ALL | GUC_NOT_IN_SAMPLE | GUC_DISALLOW_IN_FILE)
#define MAX_LISTING		(16 << 20)	/* bytes; the proxy moves no session with so many */
#define MAX_REPORT		(64 << 10)	/* bytes; many transactions of a session compute one */

/* Listing collects the settings of a session. */
typedef struct Listing
{
	StringInfoData text;
	size_t		limit;
	bool		privileged;		/* it has the values that only privileged roles may read */
	bool		full;
} Listing;

static char *session_listing = NULL;	/* never read: show_session computes the value */
static bool has_loaded = false; /* this session has run LOAD */
static bool has_seeded = false; /* this session has called setseed */
static bool reports = false;	/* the value of aiondb_guard.report */
static bool state_value = false;	/* never read: show_state computes the value */
static struct config_generic *state_setting = NULL;
static char *last_state = NULL;
static bool touched = true;		/* last_state may be outdated */
static uint64 changes = 0;		/* how often the session may have got state that no listing has */
static uint64 drops = 0;		/* how often it may have dropped prepared statements */
static needs_fmgr_hook_type previous_needs_fmgr = NULL;

/* append_hex appends a colon and a text in hexadecimal, which no client encoding changes. */
static void
append_hex(StringInfo to, const char *text)
{
	size_t		size = strlen(text);

	appendStringInfoChar(to, ':');
	enlargeStringInfo(to, 2 * size);
	to->len += hex_encode(text, size, to->data + to->len);
	to->data[to->len] = '\0';
}

/* append_item appends an item to a listing, or marks that as full. */
static void
append_item(Listing *to, char kind, const char *name, const char *value)
{
	value = value != NULL ? value : "";
	if (to->full || to->text.len + 2 * (strnlen(name, to->limit) + strnlen(value, to->limit)) > to->limit)
	{
		to->full = true;
		return;
	}
	appendStringInfo(&to->text, " %c", kind);
	append_hex(&to->text, name);
	append_hex(&to->text, value);
}

/* exact_value returns the value of a setting. Unlike SHOW, it does not round. */
static const char *
exact_value(struct config_generic *setting)
{
	switch (setting->vartype)
	{
		case PGC_BOOL:
			return *((struct config_bool *) setting)->variable ? "on" : "off";
		case PGC_INT:
			return psprintf("%d", *((struct config_int *) setting)->variable);
		case PGC_REAL:
			return psprintf("%.17g", *((struct config_real *) setting)->variable);
		case PGC_ENUM:
			return config_enum_lookup_by_value((struct config_enum *) setting,
											   *((struct config_enum *) setting)->variable);
		default:
			return *((struct config_string *) setting)->variable;
	}
}

/* is_unlisted reports whether a setting ends with its transaction, or is the identity of the session. */
static bool
is_unlisted(const char *name)
{
	static const char *const names[] = {"transaction_isolation", "transaction_read_only", "transaction_deferrable",
	"role", "session_authorization"};

	for (size_t i = 0; i < lengthof(names); i++)
		if (strcmp(name, names[i]) == 0)
			return true;
	return false;
}

/* append_setting lists a setting that belongs to this session. */
static void
append_setting(Listing *to, struct config_generic *setting)
{
	bool		by_session = setting->source == PGC_S_SESSION;
	bool		by_login = setting->source >= PGC_S_GLOBAL && setting->source <= PGC_S_CLIENT;

	if (!by_session && !by_login)
	{
		if ((setting->flags & GUC_CUSTOM_PLACEHOLDER) != 0 && setting->source == PGC_S_DEFAULT)
			append_item(to, 'd', setting->name, "");
	}
	else if (is_unlisted(setting->name))
		return;
	else if (strcmp(setting->name, "seed") == 0)
		append_item(to, 'x', "a random seed", "");
	else if ((setting->flags & GUC_SUPERUSER_ONLY) == 0 || to->privileged)
		append_item(to, by_session ? 's' : 'l', setting->name, exact_value(setting));
	else if (by_session)
		append_item(to, 'x', "a setting that its user may not read", "");
}

/*
 * list_settings writes the version of the format, and then items of the form KIND:NAME:VALUE with
 * spaces between. It returns how many settings the server and its libraries have. The kinds are:
 *
 *  s  the session has set this variable
 *  l  the login has set it, from the client's options or the defaults of the role or database
 *  d  this custom variable is defined, but has no value any more
 *  x  the session has state that cannot be listed; NAME describes it
 */
static int
list_settings(Listing *to)
{
	int			count;
	int			defined = 0;
	struct config_generic **settings = all_settings(&count);

	initStringInfo(&to->text);
	appendStringInfoChar(&to->text, '1');
	for (int i = 0; i < count; i++)
	{
		append_setting(to, settings[i]);
		defined += (settings[i]->flags & GUC_CUSTOM_PLACEHOLDER) == 0;
	}
	if (has_loaded)
		append_item(to, 'x', "a library from LOAD", "");
	if (has_seeded)
		append_item(to, 'x', "a random seed", "");
	if (to->full)
	{
		appendStringInfoString(&to->text, " x");
		append_hex(&to->text, "settings that are too long");
		append_hex(&to->text, "");
	}
	return defined;
}

/* show_session returns the value of aiondb_guard.session, with the privileges of the role that has logged in. */
static const char *
show_session(void)
{
	Listing		listing = {.limit = MAX_LISTING};

	if (!IsTransactionState())
		return "";
	listing.privileged = has_privs_of_role(GetAuthenticatedUserId(), ROLE_PG_READ_ALL_SETTINGS);
	(void) list_settings(&listing);
	return listing.text.data;
}

/*
 * show_state returns the value of aiondb_guard.state, which describes the session between two
 * transactions: CHANGES/SETTINGS DROPS DATABASE/USER/ROLE LISTING. While the first three words stay
 * the same, only the listing and the statements of the extended protocol have changed. No catalog
 * can be read then, so the listing has no privileged value. An empty value means that the state is
 * unknown, because the next transaction has begun.
 */
static const char *
show_state(void)
{
	if (reports && touched && !IsTransactionOrTransactionBlock())
	{
		Listing		listing = {.limit = MAX_REPORT, .privileged = false};
		int			defined = list_settings(&listing);
		char	   *state = MemoryContextStrdup(TopMemoryContext,
												psprintf(UINT64_FORMAT "/%d " UINT64_FORMAT " %u/%u/%u %s", changes, defined,
														 drops, MyDatabaseId, GetSessionUserId(), GetCurrentRoleId(),
														 listing.text.data));

		if (last_state != NULL)
			pfree(last_state);
		last_state = state;
		touched = false;
	}
	return touched ? "" : last_state;
}

/* request_report makes the server call show_state before its next ReadyForQuery, and send a new value. */
static void
request_report(void)
{
	if (reports && touched)
		SetConfigOption(STATE_NAME, "on", PGC_INTERNAL, PGC_S_OVERRIDE);
}

/* leaves_only_settings reports whether a statement adds nothing else to a session. Hooks see those that it runs. */
static bool
leaves_only_settings(const Node *statement)
{
	switch (nodeTag(statement))
	{
		case T_CallStmt:
		case T_ClosePortalStmt:
		case T_CopyStmt:
		case T_ExecuteStmt:
		case T_FetchStmt:
		case T_LockStmt:
		case T_NotifyStmt:
		case T_UnlistenStmt:
		case T_VariableSetStmt:
		case T_VariableShowStmt:
			return true;
		case T_DeclareCursorStmt:
			return (((const DeclareCursorStmt *) statement)->options & CURSOR_OPT_HOLD) == 0;
		default:
			return false;
	}
}

/* session_note_utility runs before each statement without the executor. */
static void
session_note_utility(const Node *statement)
{
	if (IsA(statement, TransactionStmt))
	{
		if (IsAbortedTransactionBlockState())	/* no callback follows the end of a failed block */
			request_report();
		return;
	}
	touched = true;
	if (IsA(statement, DiscardStmt) || IsA(statement, DeallocateStmt))
		drops++;
	else
		changes += !leaves_only_settings(statement);
	has_loaded |= IsA(statement, LoadStmt);
}

/* session_note_function runs before the first call of a function in a statement. */
static void
session_note_function(Oid function)
{
	switch (function)
	{
		case F_PG_ADVISORY_LOCK_INT8:
		case F_PG_ADVISORY_LOCK_INT4_INT4:
		case F_PG_ADVISORY_LOCK_SHARED_INT8:
		case F_PG_ADVISORY_LOCK_SHARED_INT4_INT4:
		case F_PG_TRY_ADVISORY_LOCK_INT8:
		case F_PG_TRY_ADVISORY_LOCK_INT4_INT4:
		case F_PG_TRY_ADVISORY_LOCK_SHARED_INT8:
		case F_PG_TRY_ADVISORY_LOCK_SHARED_INT4_INT4:
			changes++;
			touched = true;
			break;
		case F_SETSEED:
			has_seeded = true;
			touched = true;
			break;
		case F_SET_CONFIG:
			touched = true;
			break;
		default:
			break;
	}
}

/*
 * on_function_lookup notices each function that is not built in, also a trigger and the input of
 * a type. No hook sees what one in C does, so a volatile one counts as a change.
 */
static bool
on_function_lookup(Oid function)
{
	bool		matters = reports && function >= FirstGenbkiObjectId;
	HeapTuple	tuple = matters ? SearchSysCache1(PROCOID, ObjectIdGetDatum(function)) : NULL;

	if (HeapTupleIsValid(tuple))
	{
		Form_pg_proc found = (Form_pg_proc) GETSTRUCT(tuple);

		touched = true;
		changes += found->provolatile == PROVOLATILE_VOLATILE &&
			(found->prolang == ClanguageId || found->prolang == INTERNALlanguageId);
		ReleaseSysCache(tuple);
	}
	return previous_needs_fmgr != NULL && previous_needs_fmgr(function);
}

static void
on_session_transaction(XactEvent event, void *arg)
{
	if (event == XACT_EVENT_COMMIT || event == XACT_EVENT_ABORT || event == XACT_EVENT_PREPARE)
		request_report();
}

/* assign_report turns the reports on. Other clients get none. */
static void
assign_report(bool on, void *extra)
{
	if (on && state_setting != NULL)
		state_setting->flags |= GUC_REPORT;
}

/* session_init defines the settings of this file, and installs its hooks. */
static void
session_init(void)
{
	DefineCustomStringVariable("aiondb_guard.session", "The settings of this session, for aiondb-ha proxy.", NULL,
							   &session_listing, "", PGC_INTERNAL, COMPUTED_FLAGS, NULL, NULL, show_session);
	DefineCustomBoolVariable(STATE_NAME, "The state of this session, for aiondb-ha proxy.", NULL,
							 &state_value, false, PGC_INTERNAL, COMPUTED_FLAGS, NULL, NULL, show_state);
	state_setting = find_setting(STATE_NAME, PGC_BOOL);
	DefineCustomBoolVariable("aiondb_guard.report", "Sends the client each new value of " STATE_NAME ".", NULL,
							 &reports, false, PGC_BACKEND, GUC_NO_SHOW_ALL | GUC_NOT_IN_SAMPLE | GUC_DISALLOW_IN_FILE,
							 NULL, assign_report, NULL);
	RegisterXactCallback(on_session_transaction, NULL);
	previous_needs_fmgr = needs_fmgr_hook;
	needs_fmgr_hook = on_function_lookup;
}
