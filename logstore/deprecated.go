package logstore

// TwinStore is an earlier name.
//
// Deprecated: Use [ShadowStore].
type TwinStore = ShadowStore

// Twin is an earlier name.
//
// Deprecated: Use [Shadow].
func Twin(inUse, onTrial Store, report func(Mismatch)) *ShadowStore {
	return Shadow(inUse, onTrial, report)
}
