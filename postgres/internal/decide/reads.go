package decide

// ReadState is all that decides whether clients may read a replica.
type ReadState struct {
	ReplicaState
	WasPrimary bool        // its data has not been a replica's since
	Withheld   bool        // so far they may not
	Confirmed  func() bool // reports whether a quorum has confirmed its last commit, which may take long
}

// Withholds reports whether a replica refuses reads. A former primary does so until it has no commit that can be lost.
func Withholds(o ReadState) bool {
	return o.WasPrimary || o.Withheld && (!o.Running || (!o.Connected || !o.Established) && !o.Confirmed())
}
