// Package demo shows the product's main property: every director serves, and a client's TCP
// session survives any number of their failures.
//
// It builds a cluster in the lab (three directors, two real servers running nginx and Redis,
// one client), and keeps hundreds of flows of different kinds open through the virtual
// address. It cuts the power of one director after another, boots each with an empty table,
// and checks every flow.
//
// What must hold: success depends only on what the client saw. The daemons' status is read
// only to pace the run and to draw the timeline.
package demo
