package codec

// Names in Stats.Commands for commands without a name.
const (
	jsonCommand   = "json"
	TextCommand   = "text"
	binaryCommand = "binary"
	OtherCommand  = "other" // commands with a name after MaxCommandNames others
)

// Limits for the names in Stats.Commands, which come from the log.
const (
	MaxCommandNames   = 100
	maxCommandNameLen = 64 // bytes
)

// CommandName returns the name of a command in a common JSON form: {"NAME":…} with
// no other member, or "NAME" if it has no arguments. For other commands it returns
// the kind of data.
func CommandName(data []byte) string {
	if !IsCompactJSON(data) {
		if _, ok := AppendText(nil, data); ok {
			return TextCommand
		}
		return binaryCommand
	}
	name := data
	if data[0] == '{' && len(data) > len(`{}`) {
		key := skipString(data, 1)
		if skipValue(data, key+1) != len(data)-1 {
			return jsonCommand // more than one member
		}
		name = data[1:key]
	}
	if len(name) <= len(`""`) || len(name) > maxCommandNameLen || name[0] != '"' {
		return jsonCommand
	}
	for _, c := range inner(name) {
		if c != '_' && c != '-' && c != '.' && c-'0' > 9 && (c|' ')-'a' > 'z'-'a' {
			return jsonCommand
		}
	}
	return string(inner(name))
}
