package findings

import "github.com/aiondb/aiondb-ha/protocol"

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
)

// kind is what all findings with one code have in common.
type kind struct {
	code     string
	severity protocol.Severity // unless the situation gives another
	next     string            // likewise; "" for the codes of plain strings
	// begins has how its warnings begin, as the manual lists them. "…" stands for what varies.
	begins []string
	// blocks means that it can keep the cluster without a primary until an operator acts.
	blocks bool
	// relayed means that other nodes only repeat it. The verdict has it from the node itself, or from its silence.
	relayed bool
}

const critical, warning, info = protocol.SeverityCritical, protocol.SeverityWarning, protocol.SeverityInfo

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
	{code: RaftLogUnwritable, severity: critical, relayed: true,
		begins: []string{"the disk of the state directory takes no more data", "another program has changed the files …"},
		next:   "free space in the state directory, or restore its files and permissions"},
	{code: StateTooLarge, severity: warning, begins: []string{"the state directory has …"},
		next: "look for failed snapshots, and for files that do not belong there"},
	{code: NodeListOutdated, severity: warning, begins: []string{"the list of cluster nodes has …"},
		next: "give the list the same entries on all nodes"},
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
		next: "run `aiondb-ha postgres upgrade`"},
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
		next: "start the node, or remove it if it is gone for good"},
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
}
