package credentials

import (
	"fmt"
	"time"

	"github.com/aiondb/aiondb-ha/api"
)

// ExpiryWarning is how long before the end of a certificate the warnings begin.
const ExpiryWarning = 30 * 24 * time.Hour

// Status describes the certificate at a time. It reads no files.
func (c *APICertificate) Status(now time.Time) *api.APICertificateStatus {
	current := c.current.Load()
	return DescribeAPICertificate(current.cert.Leaf.NotAfter, current.fault, now)
}

// DescribeAPICertificate returns the status of a certificate of the API that expires at end.
func DescribeAPICertificate(end time.Time, fault string, now time.Time) *api.APICertificateStatus {
	left := end.Sub(now)
	s := &api.APICertificateStatus{NotAfter: end, ExpiresS: int64(left.Seconds()), Fault: fault}
	switch {
	case left <= 0:
		s.Warning = fmt.Sprintf("the API's certificate expired on %s: clients reject it; replace it",
			end.Format(time.DateOnly))
	case left < ExpiryWarning:
		s.Warning = fmt.Sprintf("the API's certificate expires on %s: replace it before then", end.Format(time.DateOnly))
	}
	return s
}

// certificateStatus describes the certificate of the node at a time, nil without one.
func (k *Keeper) certificateStatus(now time.Time) *api.CertificateStatus {
	cert := k.cfg.Port.Identity().Certificate()
	if cert == nil {
		return nil
	}
	left, caLeft := cert.NotAfter.Sub(now), cert.CAEnd.Sub(now)
	s := &api.CertificateStatus{
		Serial: cert.Serial, NotAfter: cert.NotAfter, ExpiresS: int64(left.Seconds()),
		CAs: cert.CAs, CAExpires: cert.CAEnd,
	}
	switch {
	case left <= 0:
		s.Warning = fmt.Sprintf("this node's certificate expired on %s: other nodes reject new connections; replace it",
			cert.NotAfter.Format(time.DateOnly))
	case left < ExpiryWarning:
		s.Warning = fmt.Sprintf("this node's certificate expires on %s: replace it before then",
			cert.NotAfter.Format(time.DateOnly))
	case caLeft < ExpiryWarning:
		s.Warning = fmt.Sprintf("the CA's certificate expires on %s: replace it and the nodes' certificates before then",
			cert.CAEnd.Format(time.DateOnly))
	}
	return s
}
