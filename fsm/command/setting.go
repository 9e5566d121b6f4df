package command

// deleteSettingKey is the reserved key whose value names a setting to delete. It is never
// stored. A command of its own would make the log unreadable for AionDB.
const deleteSettingKey = "ha/delete-setting"

// DeleteSetting returns the command that deletes what an UpdateConfig has set. A cluster
// refuses it until every node runs a version that knows it.
func DeleteSetting(name string) KvWrite {
	return KvWrite{Key: []byte(deleteSettingKey), Value: []byte(name)}
}

// DeletesSetting reports whether w is a [DeleteSetting]. Its Value is then the name.
func (w KvWrite) DeletesSetting() bool { return !w.Delete && string(w.Key) == deleteSettingKey }
