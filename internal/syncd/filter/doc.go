// Package filter selects the services that syncd mirrors.
//
// # What must hold
//
//   - A parsed filter never changes, so any goroutine may use it.
//   - An exception wins over a listed service.
//   - A lookup does not walk the list: there may be thousands of services.
package filter
