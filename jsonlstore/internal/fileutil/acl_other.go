//go:build !linux

package fileutil

func readACL(ownedFile) (acl, error) { return nil, nil }

func writeACL(ownedFile, acl) error { return nil }
