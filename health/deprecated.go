package health

// HealthMonitor is an earlier name.
//
// Deprecated: Use [Monitor].
type HealthMonitor = Monitor

// NodeHealth is an earlier name.
//
// Deprecated: Use [NodeStatus].
type NodeHealth = NodeStatus

// PrimaryHealth is an earlier name.
//
// Deprecated: Use [Verdict].
type PrimaryHealth = Verdict

// PrimaryHealthStatus is an earlier name.
//
// Deprecated: Use [PrimaryStatus].
type PrimaryHealthStatus = PrimaryStatus
