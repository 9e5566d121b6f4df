package httpapi

import (
	"encoding/json"
	"fmt"
	"net/http"

	"github.com/aiondb/aiondb-ha/internal/position"
)

// inNotation returns a text with its positions as the users of the node's database know them.
func (s *service) inNotation(text string) string {
	if !position.In(text) || !s.postgres() {
		return text
	}
	return position.ForPostgres(text)
}

// writeReport answers with a document whose sentences may name positions. It must have no keys or settings.
func (s *service) writeReport(w http.ResponseWriter, document any) error {
	text, err := encode(document)
	if err != nil {
		return fmt.Errorf("encoding the answer: %w", err)
	}
	return writeJSON(w, http.StatusOK, json.RawMessage(s.inNotation(string(text))))
}
