package findings

import (
	"slices"
	"time"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/protocol"
)

// OfCredentials returns the findings about the secrets and certificates of a node.
func OfCredentials(node protocol.NodeID, c api.CredentialStatus, now time.Time) (all []Finding) {
	if fault := credentialFault(c); fault != "" {
		all = Each(CredentialsUnusable, node,
			"the new secrets or certificates are unusable, the old ones stay in use: "+fault)
	}
	code := func(end time.Time) string {
		if now.Before(end) {
			return CertificateExpiring
		}
		return CertificateExpired
	}
	if cert := c.Certificate; cert != nil {
		end := slices.MinFunc([]time.Time{cert.NotAfter, cert.CAExpires}, time.Time.Compare)
		all = append(all, Each(code(end), node, cert.Warning)...)
	}
	if cert := c.APICertificate; cert != nil {
		all = append(all, Each(code(cert.NotAfter), node, cert.Warning)...)
	}
	return all
}

// credentialFault returns why newer secrets or certificates are not used, "" if there is no fault. The
// node would not start with them.
func credentialFault(c api.CredentialStatus) string {
	if c.Fault == "" && c.APICertificate != nil {
		return c.APICertificate.Fault
	}
	return c.Fault
}

// RestartFault returns why a node with these credentials would not start, or would not reach the others. Open
// connections outlive a certificate.
func RestartFault(c api.CredentialStatus, now time.Time) string {
	switch cert := c.Certificate; {
	case credentialFault(c) != "":
		return "it cannot use its new secrets or certificates"
	case cert != nil && !now.Before(cert.NotAfter):
		return "its certificate has expired; replace it first"
	case cert != nil && !now.Before(cert.CAExpires):
		return "the certificate of its CA has expired; replace it first"
	}
	return ""
}
