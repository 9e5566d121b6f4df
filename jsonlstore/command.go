package jsonlstore

// Names in Stats.Commands for commands without a name.
const (
	jsonCommand   = "json"
	textCommand   = "text"
	binaryCommand = "binary"
	otherCommand  = "other" // commands with a name after maxCommandNames others
)

// Limits for the names in Stats.Commands, which come from the log.
const (
	maxCommandNames   = 100
	maxCommandNameLen = 64 // bytes
)

// commandName returns the name of a command in a common JSON form: {"NAME":…} with
// no other member, or "NAME" if it has no arguments. For other commands it returns
// the kind of data.
func commandName(data []byte) string {
	if !isCompactJSON(data) {
		if _, ok := appendText(nil, data); ok {
			return textCommand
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
