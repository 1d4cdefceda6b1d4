// Package older works with the daemons and commands of earlier releases, which a mixed cluster or a
// director in the middle of an upgrade still runs.
//
//	texts.go   reads the sentences in which those releases say what today's have fields for
//	reload.go  reloads a daemon that lacks POST /reload
package older
