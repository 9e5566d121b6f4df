package machine

import (
	"time"

	"github.com/aiondb/aiondb-ha/protocol"
)

// Aside returns a field of the status.
//
// Deprecated: Use Status().Ineligible.
func (o *Orchestrator) Aside() string { return o.Status().Ineligible }

// Blocked returns a field of the status.
//
// Deprecated: Use Status().Blocked.
func (o *Orchestrator) Blocked() string { return o.Status().Blocked }

// CoolDownUntil returns a field of the status.
//
// Deprecated: Use Status().CoolDownUntil.
func (o *Orchestrator) CoolDownUntil() time.Time { return o.Status().CoolDownUntil }

// Epoch returns a field of the status.
//
// Deprecated: Use Status().Epoch.
func (o *Orchestrator) Epoch() protocol.Epoch { return o.Status().Epoch }

// Followed returns a field of the status.
//
// Deprecated: Use Status().Followed.
func (o *Orchestrator) Followed() PrimaryKnown { return PrimaryKnown{Primary: o.Status().Followed} }

// Leading returns a field of the status.
//
// Deprecated: Use Status().Leading.
func (o *Orchestrator) Leading() bool { return o.Status().Leading }

// Maintained returns a field of the status.
//
// Deprecated: Use Status().InMaintenance.
func (o *Orchestrator) Maintained() bool { return o.Status().InMaintenance }

// Primary returns a field of the status.
//
// Deprecated: Use Status().Primary.
func (o *Orchestrator) Primary() PrimaryKnown { return PrimaryKnown{Primary: o.Status().Primary} }

// State returns a field of the status.
//
// Deprecated: Use Status().State.
func (o *Orchestrator) State() State { return o.Status().State }
