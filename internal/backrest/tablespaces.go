package backrest

import (
	"context"
	"fmt"
)

// guardTablespaces is a script that sees each fetched segment before the server does. The replay of CREATE TABLESPACE
// uses the original directory, where it would overwrite the files of another server. The script ends the replay if
// there are any, and otherwise lists the directory in "claimed". It keeps the last segment, because a record can begin
// there. Its arguments are the programs, the segment's name and its path, and it runs in the data directory.
const guardTablespaces = `read -r major <PG_VERSION; first=$2
	mkdir -p ../scan; ln -f "$3" ../scan/new; cd ../scan
	for old in [0-9A-F]*; do
		[ -f "$old" ] || continue
		place=${old#????????} low=$((0x${2#????????????????}))
		if [ $low = $((0x${place#????????} + 1)) ] || { [ $low = 0 ] && [ "$place" \< "${2#????????}" ]; }; then
			first=${2%????????????????}$place; mv "$old" last
		else
			rm "$old"
		fi
	done
	[ "$first" = "$2" ] || mv last "$first"
	mv new "$2"
	"$1"/pg_waldump -r Tablespace "$first" "$2" >records 2>/dev/null || [ $? = 1 ]
	sed -n 's/^[^"]*desc: CREATE [0-9]* "\(.*\)"$/\1/p' records | while IFS= read -r space; do
		if [ -z "$space" ] || grep -qsxF -e "$space" ../claimed; then continue; fi
		if ls -d "$space"/PG_"$major"_* >/dev/null 2>&1; then
			printf 'ERROR:  the WAL creates a tablespace in %s, which has files of another server or an earlier %s\n' \
				"$space" "attempt: restore on another machine, or move them aside if no server runs on them" >&2
			exit 1
		fi
		printf '%s\n' "$space" >>../claimed
	done
	[ "$first" = "$2" ] || rm "$first"`

// clearClaimed removes what the last pass of a restore has written into directories that it had found unused.
func (t Tool) clearClaimed(ctx context.Context, dir string) error {
	out, err := t.command(ctx, "sh", "-ec", `cd "$0"; read -r major <data/PG_VERSION; touch claimed
		while IFS= read -r space; do rm -rf "$space"/PG_"$major"_*; done <claimed`, dir).CombinedOutput()
	if err != nil {
		return fmt.Errorf("clear the tablespaces of the first pass: %w: %s", err, out)
	}
	return nil
}
