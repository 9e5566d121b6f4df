//go:build !linux

package main

import "errors"

// enter fails, because only Linux lets one thread use files as another user.
func (owner) enter(bool) (leave func() error, err error) { return nil, errors.ErrUnsupported }
