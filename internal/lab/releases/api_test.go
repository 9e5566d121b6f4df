package releases

import (
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// TestGoAPIOnlyGrows runs apidiff. testdata/RELEASE.apidiff lists the accepted reports with their reasons.
func TestGoAPIOnlyGrows(t *testing.T) {
	needHistory(t)
	in(t, scratch, "GOBIN="+scratch).run("go", "install",
		"golang.org/x/exp/cmd/apidiff@v0.0.0-20261211212107-2c960c75c82f")
	apidiff := filepath.Join(scratch, "apidiff")
	export := func(version string) string {
		return cached(version+".api", func(file string) { inSource(t, version).run(apidiff, "-m", "-w", file, module) })
	}
	each(t, releases, func(t *testing.T, release string) {
		report := in(t, "").run(apidiff, "-m", "-incompatible", export(release), export(checkout))
		report = strings.NewReplacer(module+"/", "", module+".", "").Replace(report)
		accepted := strings.Split(read(t, "testdata", release+".apidiff"), "\n")
		for _, change := range missing(matches(`(?m)^- (.*)`, report), accepted) {
			t.Errorf("incompatible: %s", change)
		}
	})
}

// rustItems lists the public items of a crate from its documentation. closed has those that programs must
// name in full: the variants of exhaustive enums, required methods, and the fields of open structs.
func rustItems(t *testing.T, version, crate string) (items, closed []string) {
	target := filepath.Join(scratch, "doc-"+version)
	in(t, filepath.Join(source(t, version), "rust", crate)).run("cargo", "doc", "--no-deps", "--target-dir", target)
	dir := filepath.Join(target, "doc", strings.ReplaceAll(crate, "-", "_"))
	check(t, fs.WalkDir(os.DirFS(dir), ".", func(file string, _ fs.DirEntry, err error) error {
		page, isPage := strings.CutSuffix(file, ".html")
		if !isPage {
			return err
		}
		text, _, _ := strings.Cut(read(t, dir, file), `id="synthetic-implementations"`)
		// Without its own source, the page is a redirection, or a type of AionDB for which tests use a stand-in.
		if head, _, _ := strings.Cut(text, "<pre"); !strings.Contains(head, "/src/"+filepath.Base(dir)+"/") {
			return nil
		}
		items = append(items, page)
		extensible := strings.Contains(text, "#[non_exhaustive]") || strings.Contains(text, "private fields")
		for _, id := range matches(`id="((?:(?:ty)?method|variant|structfield|associated\w+)\.[\w.]+)"`, text) {
			items = append(items, page+" "+id)
			if !extensible && !strings.HasPrefix(id, "method") && !strings.HasPrefix(id, "associated") {
				closed = append(closed, page+" "+id)
			}
		}
		return nil
	}))
	return items, closed
}

func TestRustItemsOnlyGrow(t *testing.T) {
	need(t, "cargo")
	each(t, releases[1:], func(t *testing.T, release string) {
		for crate, atLeast := range map[string]int{"aiondb-ha": 200, "aiondb-ha-embed": 5} {
			old, _ := rustItems(t, release, crate)
			now, closed := rustItems(t, checkout, crate)
			onlyGrows(t, old, now, atLeast)
			for _, item := range missing(closed, old) {
				if page, _, _ := strings.Cut(item, " "); slices.Contains(old, page) {
					t.Errorf("%s is new, and breaks programs that match, build or implement the type", item)
				}
			}
		}
	})
}
