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

// Recognise is an earlier name.
//
// Deprecated: Use [Registry.Detect].
func (r *Registry) Recognise(path string) []Kind { return r.Detect(path) }
