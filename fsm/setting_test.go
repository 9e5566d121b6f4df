package fsm

import (
	"testing"

	"github.com/aiondb/aiondb-ha/fsm/command"
)

func TestDeleteSetting(t *testing.T) {
	s, del := NewState(), command.DeleteSetting("color")
	s.Apply(1, 1, command.KvWrite{Key: []byte(command.RevisionOffsetKey), Value: []byte("100")})
	s.Apply(2, 1, command.UpdateConfig{Key: "color", Value: "blue"})
	result := s.Apply(3, 1, del)
	if len(s.Settings()) > 0 || s.dataSize != 0 || s.kv.size != 1 || result.Index != 103 || s.Apply(4, 1, del).Changed {
		t.Errorf("%+v leaves %v in %d bytes, and %d keys", result, s.Settings(), s.dataSize, s.kv.size)
	}
	if u, _ := updatesOf(Change{Command: del, Result: result}); len(u) != 1 || u[0].Kind != KindSetting ||
		string(u[0].Key) != "color" || !u[0].Deleted {
		t.Errorf("watchers get %+v", u)
	}
	if data, err := command.Encode(del); err != nil || command.Needs(data) == "" {
		t.Errorf("it is not behind the upgrade gate: %v", err)
	}
}
