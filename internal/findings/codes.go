package findings

import (
	"github.com/aiondb/aiondb-ha/internal/findings/codes"
	"github.com/aiondb/aiondb-ha/protocol"
)

// The codes of the findings of a node. Programs rely on them: add codes, and never change one.
const (
	NodeFailed            = "node_failed"
	NodeHalted            = "node_halted"
	NotJoined             = "not_joined"
	NoQuorum              = "no_quorum"
	NoPrimary             = "no_primary"
	PromotionBlocked      = "promotion_blocked"
	DatabaseDown          = "database_down"
	DatabaseWarning       = "database_warning"
	DatabaseUpdated       = protocol.CodeDatabaseUpdated
	VersionsDiffer        = "versions_differ"
	ResignationLimit      = "resignation_limit"
	NodeWarning           = "node_warning"
	RaftLogBehind         = "raft_log_behind"
	PrimaryFar            = "primary_far"
	HandoverWaiting       = "handover_waiting"
	LinkClosed            = "link_closed"
	MTUBlackHole          = "mtu_black_hole"
	NodeDown              = "node_down"
	UDPBlocked            = "udp_blocked"
	TimeoutTooShort       = "timeout_too_short"
	RaftLogUnwritable     = "raft_log_unwritable"
	StateTooLarge         = "state_too_large"
	NodeListOutdated      = "node_list_outdated"
	RoleCommandFailed     = "role_command_failed"
	EmbedderWarning       = "embedder_warning"
	ProgramUpdated        = "program_updated"
	CredentialsUnusable   = "credentials_unusable"
	CertificateExpiring   = "certificate_expiring"
	CertificateExpired    = "certificate_expired"
	TimingPending         = "timing_pending"
	TimingSettingsIgnored = "timing_settings_ignored"
	TimeoutTooLong        = "timeout_too_long"
	NodeJoining           = "node_joining"
	NodeLeaving           = "node_leaving"
	MovePending           = "move_pending"
	ReplicaCutOff         = "replica_cut_off"
	ReplicaBehind         = "replica_behind"
	UpgradeUnfinished     = "upgrade_unfinished"
	OtherCluster          = "other_cluster"
	ForeignData           = "foreign_data"
	DataMissing           = "data_missing"
	CannotBePrimary       = "cannot_be_primary"
	LostInRecovery        = "lost_in_recovery"
	RecoveryPending       = "recovery_pending"
	VersionTooOld         = "version_too_old"
	RaftUntested          = "raft_untested"
	PermitPending         = "permit_pending"
	StateLost             = "state_lost"
	FailoverPaused        = "failover_paused"
	TooFewCopies          = "too_few_copies"
	TooManyWitnesses      = "too_many_witnesses"
	FindingsOmitted       = "findings_omitted"
	RaftLogDamaged        = "raft_log_damaged"
	NodeStartFailed       = "node_start_failed"
	NodeInMaintenance     = "node_in_maintenance"
)

// kind is what all findings with one code have in common.
type kind struct {
	code     string
	severity protocol.Severity // unless the situation gives another
	next     string            // likewise; "" for the codes of plain strings
	// begins has how its warnings begin, which identifies those of earlier releases. "…" stands for what varies.
	begins []string
	// blocks means that it can keep the cluster without a primary until an operator acts.
	blocks bool
	// relayed means that other nodes only repeat it. The verdict has it from the node itself, or from its silence.
	relayed bool
}

const critical, warning, info = protocol.SeverityCritical, protocol.SeverityWarning, protocol.SeverityInfo

// kinds lists all our codes: those of a node, and then those of the engines.
var kinds = []kind{
	{code: NodeFailed, severity: critical, next: "use another node; repair the disk of this one, and start it again"},
	{code: NodeHalted, severity: critical,
		next: "use another node; upgrade this one, or check it with `aiondb-ha log verify`"},
	{code: NotJoined, severity: warning, next: "start all nodes of a new cluster, or run `aiondb-ha node add`"},
	{code: NoQuorum, severity: critical,
		next: "start the missing nodes, or repair the network; if they are lost, see `aiondb-ha help recover`"},
	{code: NoPrimary, severity: critical,
		next: "wait for the election; if this stays, `aiondb-ha events` shows what holds it up"},
	{code: PromotionBlocked, severity: warning, next: "see `aiondb-ha events`"},
	{code: DatabaseDown, severity: warning, begins: []string{"the database of node … does not serve"},
		next: "read the log of that node"},
	{code: DatabaseWarning, severity: warning, begins: []string{"the database of node … warns"}},
	{code: DatabaseUpdated, severity: info, next: "restart the servers when all machines have the update"},
	{code: VersionsDiffer, severity: warning, begins: []string{"the servers have different versions"},
		next: "upgrade the other servers, the primary last"},
	{code: ResignationLimit, severity: critical, begins: []string{"the primary will not resign"},
		next: "look for a cause that all nodes share"},
	{code: NodeWarning, severity: warning, relayed: true, begins: []string{"node … warns"}},
	{code: RaftLogBehind, severity: warning, begins: []string{"node … is … entries behind in Raft's log"},
		next: "if that lasts, check its link and its disk"},
	{code: PrimaryFar, severity: warning, begins: []string{"the primary is far from a write quorum"},
		next: "run `aiondb-ha switchover` to the nearer node"},
	{code: HandoverWaiting, severity: info, begins: []string{"a handover waits for a quiet moment"},
		next: "wait, or run `aiondb-ha switchover` when the sessions may end"},
	{code: LinkClosed, severity: warning, begins: []string{"node … accepts no new connection from node …"},
		next: "check the firewalls of the HA port, and the secrets and certificates of both"},
	{code: MTUBlackHole, severity: warning,
		begins: []string{"the link between node … and node … drops large packets"},
		next: "lower the MTU of both machines to that of the path, or let ICMP \"fragmentation needed\" and " +
			"\"packet too big\" through"},
	{code: NodeDown, severity: warning, relayed: true, begins: []string{"node … does not answer"},
		next: "start it, or repair the network"},
	{code: UDPBlocked, severity: warning, begins: []string{"no UDP packet arrives from node …"},
		next: "open the HA port for UDP too"},
	{code: TimeoutTooShort, severity: warning, blocks: true,
		begins: []string{"the health check timeout of … is too short"}, next: "remove the cause, or use a longer timeout"},
	{code: RaftLogUnwritable, severity: critical, relayed: true, blocks: true,
		begins: []string{"the disk of the state directory takes no more data", "another program has changed the files …"},
		next:   "free space in the state directory, or restore its files and permissions"},
	{code: StateTooLarge, severity: warning, begins: []string{"the state directory has …"},
		next: "look for failed snapshots, and for files that do not belong there"},
	{code: NodeListOutdated, severity: warning, begins: []string{"the list of cluster nodes has …"},
		next: "replace the list with the settings join and advertise_addr"},
	{code: RoleCommandFailed, severity: critical, begins: []string{"the role command failed …"},
		next: "correct the command, and restart the node"},
	{code: EmbedderWarning, severity: warning},
	{code: ProgramUpdated, severity: info, relayed: true,
		begins: []string{"… aiondb-ha is installed than the one that runs"}, next: "restart one node after the other"},
	{code: CredentialsUnusable, severity: warning, relayed: true,
		begins: []string{"the new secrets or certificates are unusable"}, next: "correct the files before any restart"},
	{code: CertificateExpiring, severity: warning, relayed: true, begins: []string{"… certificate expires on …"},
		next: "replace the certificate before that day"},
	{code: CertificateExpired, severity: critical, relayed: true, begins: []string{"… certificate expired on …"},
		next: "replace the certificate"},
	{code: TimingPending, severity: info, begins: []string{"this node still uses a health check timeout of …"},
		next: "if this stays, look for nodes that are down"},
	{code: TimingSettingsIgnored, severity: warning, begins: []string{"the settings of this node have …"},
		next: "remove the timeouts from the settings"},
	{code: TimeoutTooLong, severity: critical, blocks: true, begins: []string{"the timing may prevent a primary"},
		next: "run `aiondb-ha timing auto`, or `aiondb-ha timing reset` with a shorter timeout"},
	{code: NodeJoining, severity: info, begins: []string{"node … has no vote yet"},
		next: "wait until the node has caught up"},
	{code: NodeLeaving, severity: info, begins: []string{"node … is being removed"},
		next: "if this stays, start the voters that are down"},
	{code: MovePending, severity: info, begins: []string{"the cluster moves to the nodes …"},
		next: "if this stays, repair what the step names, or move back"},
	{code: ReplicaCutOff, severity: warning, begins: []string{"node …, a replica without a vote, is cut off"},
		next: "start it, or repair the link between the sites"},
	{code: ReplicaBehind, severity: warning, begins: []string{"node …, a replica without a vote, is far behind"},
		next: "check its database, and the bandwidth of its link"},
	{code: UpgradeUnfinished, severity: warning, begins: []string{"the upgrade to version … is not finished"},
		next: "run `aiondb-ha postgres upgrade` to follow it, and add `--cancel` if a step hangs"},
	{code: OtherCluster, severity: warning, begins: []string{"node … belongs to another cluster"},
		next: "start the node with its own disk, or replace it"},
	{code: ForeignData, severity: warning, blocks: true,
		begins: []string{"node … keeps data that is not the cluster's"},
		next:   "save that data before anything else: it may be the only copy"},
	{code: DataMissing, severity: warning, blocks: true, begins: []string{"node … lacks …"},
		next: "start the other nodes, so that it can catch up"},
	{code: CannotBePrimary, severity: warning, blocks: true, begins: []string{"node … cannot become primary"},
		next: "start the node that has the data"},
	{code: LostInRecovery, severity: warning, begins: []string{"node … was lost in the recovery of …"},
		next: "start the node, replace it if it runs with an empty directory, or remove it if it is gone for good"},
	{code: RecoveryPending, severity: critical, blocks: true,
		begins: []string{"this node has left its cluster for a recovery"},
		next:   "if no node has a leader, repeat `aiondb-ha recover`"},
	{code: VersionTooOld, severity: warning, begins: []string{"node … runs a version that is too old"},
		next: "upgrade the node, and then replace it"},
	{code: RaftUntested, severity: warning, begins: []string{"this node was built with …"},
		next: "build it with the tested version of hashicorp/raft"},
	{code: PermitPending, severity: warning, begins: []string{"a permit lets node … become primary"},
		next: "run `aiondb-ha status` on that node to see what it waits for"},
	{code: StateLost, severity: warning, begins: []string{"node … has lost its state directory"},
		next: "too few voters are left to replace it: restore a lost directory, or see `aiondb-ha help recover`"},
	{code: FailoverPaused, severity: warning, begins: []string{"failover is paused"},
		next: "run `aiondb-ha resume` after the maintenance"},
	{code: TooFewCopies, severity: critical, begins: []string{"too few voters with data answer"},
		next: "start the other nodes with data, or replace them"},
	{code: TooManyWitnesses, severity: critical, begins: []string{"no write can reach a quorum"},
		next: "add nodes with data"},
	{code: FindingsOmitted, severity: warning, next: "run `aiondb-ha status` on that node"},
	{code: RaftLogDamaged, severity: warning, begins: []string{"node … has a damaged Raft log or state"},
		next: "run `aiondb-ha log verify` on its machine, and then replace its state as the runbook says"},
	{code: NodeStartFailed, severity: warning, begins: []string{"node … does not start"},
		next: "remove the cause on its machine, and start it"},
	{code: NodeInMaintenance, severity: info, next: "run `aiondb-ha resume --node N` after the maintenance"},

	{code: codes.DatabaseDiskFull, severity: warning, blocks: true,
		next: "free space on that disk, and delete none of the database's files"},
	{code: codes.DatabaseLogUncompacted, severity: warning, next: "remove the cause before the disk is full"},

	{code: codes.PostgresStartFailed, severity: warning, blocks: true,
		next: "read the log of PostgreSQL on that machine, and remove the cause"},
	{code: codes.PostgresPrimaryPortClosed, severity: warning,
		next: "correct the primary's firewall, or run `aiondb-ha switchover`"},
	{code: codes.PostgresReadOnly, severity: critical,
		next: "reset default_transaction_read_only, unless you want it"},
	{code: codes.PostgresConnectionsFull, severity: critical, next: "end idle sessions, or raise max_connections"},
	{code: codes.PostgresCommitsWait, severity: warning,
		next: "if this stays, start the other replicas, or check the link of that one"},
	{code: codes.PostgresReadsWithheld, severity: warning, next: "start the other nodes, so that there is a primary"},
	{code: codes.PostgresNoLease, severity: critical, next: "bring a majority of the voters back"},
	{code: codes.PostgresDatabaseUnusable, severity: critical,
		next: "install the missing locale or library, correct the setting, or recopy a replica that has lost files"},
	{code: codes.PostgresObjectUnusable, severity: warning,
		next: "install what the object needs on that machine, or drop the object"},
	{code: codes.PostgresCollationChanged, severity: warning,
		next: "give all machines the same locale libraries, and rebuild the indexes on text"},
	{code: codes.PostgresNotDurable, severity: warning, next: "turn on fsync and full_page_writes"},
	{code: codes.PostgresSubscriptionAsync, severity: warning,
		next: "run ALTER SUBSCRIPTION with SET (synchronous_commit = on)"},
	{code: codes.PostgresReplayBlocked, severity: warning,
		next: "end the long transactions on that server, or lower max_standby_streaming_delay"},
	{code: codes.PostgresReplayDelayed, severity: info, next: "unset recovery_min_apply_delay, unless you want it"},
	{code: codes.PostgresReplayPaused, severity: warning, next: "run SELECT pg_wal_replay_resume() on that server"},
	{code: codes.PostgresBackupCatchingUp, severity: warning,
		next: "check that there is a primary, and that it or the archive has the WAL"},
	{code: codes.PostgresRecoveryTargetIgnored, severity: warning,
		next: "remove the setting, or restore without the nodes"},
	{code: codes.PostgresArchiveFailing, severity: warning,
		next: "read the log of PostgreSQL, and repair the archive before the disk is full"},
	{code: codes.PostgresArchiveStuck, severity: warning, next: "see whether archive_command hangs"},
	{code: codes.PostgresArchiveIncomplete, severity: warning,
		next: "repair the archive, or archive those files yourself"},
	{code: codes.PostgresArchiveLimit, severity: warning, next: "repair the archive, or raise aiondb_ha.slot_limit"},
	{code: codes.PostgresArchiveHole, severity: warning, next: "take a base backup"},
	{code: codes.PostgresBackupNeeded, severity: warning, next: "take a base backup"},
	{code: codes.PostgresSlotAbandoned, severity: warning, next: "start the consumer of the slot, or drop the slot"},
	{code: codes.PostgresSlotLeftOver, severity: warning, next: "drop the slot on that replica"},
	{code: codes.PostgresSlotHeld, severity: warning, next: "drop the slot and set its consumer up again, or release it"},
	{code: codes.PostgresSlotInvalid, severity: warning, next: "drop the slot, and set its consumer up again"},
	{code: codes.PostgresSlotLost, severity: warning, next: "create the slot, and set its consumer up again"},
	{code: codes.PostgresSlotUnprotected, severity: warning,
		next: "change what the text names, or set the consumer up again after each failover"},
	{code: codes.PostgresSlotCopyBehind, severity: warning, next: "let the consumer of the slot catch up"},
	{code: codes.PostgresSlotReadOnReplica, severity: warning,
		next: "connect the consumer to the primary, or give it another slot"},
	{code: codes.PostgresSlotConsumersWait, severity: warning, next: "remove the obstacle that the text names"},
	{code: codes.PostgresLimitTooLow, severity: warning,
		next: "raise the setting with `aiondb-ha postgres set`, and restart the servers"},
	{code: codes.PostgresLimitRaised, severity: info,
		next: "when all nodes have the same value, restart the servers once more"},
	{code: codes.PostgresRestartPending, severity: info, next: "run `aiondb-ha postgres restart`"},
	{code: codes.PostgresSettingRefused, severity: warning,
		next: "set another value, or run `aiondb-ha postgres unset`"},
	{code: codes.PostgresSettingOverridden, severity: warning,
		next: "run ALTER SYSTEM RESET on that server, or remove the line from its files"},
	{code: codes.PostgresSettingsDiffer, severity: warning,
		next: "correct the primary or the replicas, whichever is wrong, or use `aiondb-ha postgres set`"},
	{code: codes.PostgresGuardOutdated, severity: warning,
		next: "run `aiondb-ha postgres install-guard`, and restart the node"},
	{code: codes.PostgresGuardDiffers, severity: warning,
		next: "install the guard on all machines, and restart the nodes that lack it"},
	{code: codes.PostgresWouldNotStart, severity: warning,
		next: "repair the installation or the configuration before any restart"},
	{code: codes.PostgresDebianConflict, severity: warning,
		next: "keep Debian's own server from starting, before the next boot"},
	{code: codes.PostgresFilesUnwritable, severity: warning,
		next: "check the free space and the permissions of the node's directory"},
	{code: codes.PostgresPasswordOutdated, severity: warning,
		next: "upgrade the primary's node, and let the replicas replay its WAL"},
	{code: codes.PostgresQueryRefused, severity: warning, next: "read the log of PostgreSQL"},
	{code: codes.PostgresCertificateUnusable, severity: warning,
		next: "give that server another certificate, and reload its settings"},

	{code: codes.AionDBStartFailed, severity: warning, blocks: true, next: "read the log of that node, and keep its data"},
	{code: codes.AionDBSteppedDown, severity: warning,
		next: "remove the cause, and then the file that the text names"},
	{code: codes.AionDBStandbyFailed, severity: warning, next: "read the log of that node"},
	{code: codes.AionDBMirrorBroken, severity: critical,
		next: "keep the primary running; if this stays, repair what the text names"},
	{code: codes.AionDBCheckpointFailed, severity: warning, next: "remove the cause before the log reaches its limit"},
	{code: codes.AionDBLogLarge, severity: warning, next: "see why checkpoints fail or fall behind"},
	{code: codes.AionDBCatalogLarge, severity: warning,
		next: "plan a stop, to run `aiondb-ha release` and adopt its result"},
	{code: codes.AionDBUpdated, severity: info, next: "restart one node after the other, the primary last"},
	{code: codes.AionDBAdoptionDiffers, severity: warning, next: "check what the text names, and restart the node"},
	{code: codes.AionDBCertificateUnusable, severity: warning, next: "correct the files before any restart"},
	{code: codes.AionDBCertificateExpired, severity: critical, next: "replace the certificate for SQL clients"},
	{code: codes.AionDBRoleOutdated, severity: warning, next: "end the long transactions, or switch over"},
	{code: codes.AionDBRoleMissing, severity: warning,
		next: "correct the bootstrap user and its password on all nodes, and restart them"},
	{code: codes.AionDBWorkersBusy, severity: warning, next: "look for statements that run long"},
	{code: codes.AionDBObjectsVolatile, severity: warning,
		next: "create those objects again after each failover or restart"},
}

// LosesInPromotion reports whether a replica's warning names something that the primary's consumers would lose if that
// replica took over.
func LosesInPromotion(f protocol.Finding) bool { return f.Code == codes.PostgresSlotCopyBehind }
