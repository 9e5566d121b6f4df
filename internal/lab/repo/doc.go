// Package repo tests the repository itself: the rules for imports, the prose, and the links and names in documents.
package repo
