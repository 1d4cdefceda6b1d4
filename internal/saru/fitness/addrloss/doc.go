// Package addrloss notices when a director loses what the operator's network configuration gave it:
// its own addresses and its default routes. Heartbeats go on as frames then, and probes come from
// the directors' own network, so neither shows the loss.
//
// What must hold:
//
//   - Only what was there before, or what another director has, can be missing.
//   - What comes and goes with a role is never missed.
//   - These faults degrade and never close the share, so the last director serves whom it can.
//   - A reload forgets what is missing, which is how an operator removes something on purpose.
package addrloss
