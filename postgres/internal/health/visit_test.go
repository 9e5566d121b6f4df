package health

import (
	"context"
	"strings"
	"testing"

	"github.com/aiondb/aiondb-ha/internal/findings/codes"
	"github.com/aiondb/aiondb-ha/internal/pgwire"
)

func TestFullDiskGetsNoAdviceAboutLocales(t *testing.T) {
	for message, full := range map[string]bool{
		"could not write init file":                             true,
		"could not write init file: Disk quota exceeded":        true,
		"database locale is incompatible with operating system": false,
	} {
		f, err := visit(t.Context(), func(context.Context, string) (*pgwire.Conn, error) {
			return nil, &pgwire.Error{Severity: "FATAL", Code: "XX000", Message: message}
		}, &database{identity: identity{name: "app", locale: "de_DE"}})
		if err != nil || f.harm != closed || strings.Contains(f.cause, "locale") == full ||
			(codeOf(f.cause) == codes.DatabaseDiskFull) != full {
			t.Errorf("%s: %+v, %v", message, f, err)
		}
	}
}
