package conf

import (
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"
)

const (
	// askRules lists the rules of RulesFile in their order. It leaves out the options, which may have passwords.
	askRules = `SELECT type, array_to_string(database, ','), array_to_string(user_name, ','), address, netmask, auth_method
		FROM pg_hba_file_rules() WITH ORDINALITY ORDER BY ordinality`
	// maxOwnRules bounds the rules in a report.
	maxOwnRules = 100
)

// ownRules returns the rows of askRules that come after the cluster's rules among values, each as a line.
func ownRules(rows [][]string, values Values) (lines []string) {
	cluster := slices.DeleteFunc(slices.Collect(maps.Keys(values)), func(name string) bool { return !IsRule(name) })
	if len(cluster) > 0 { // the node's own come first then
		rows = rows[min(len(rows), len(cluster)+strings.Count(WithoutComments(AccessRules), "\n")):]
	}
	for i, row := range rows {
		if i == maxOwnRules {
			return append(lines, fmt.Sprintf("and %d more", len(rows)-i))
		}
		address := row[3]
		if mask := net.ParseIP(row[4]); mask != nil {
			if !strings.Contains(row[4], ":") {
				mask = mask.To4()
			}
			if ones, bits := net.IPMask(mask).Size(); bits > 0 {
				address += fmt.Sprintf("/%d", ones)
			} else {
				address += " " + row[4]
			}
		}
		if row[0] != "" { // else the line has an error
			line := strings.Join([]string{row[0], row[1], strings.TrimSpace(row[2] + " " + address), row[5]}, " ")
			lines = append(lines, strings.ToValidUTF8(line, "?"))
		}
	}
	return lines
}
