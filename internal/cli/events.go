package cli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"saru/internal/control"
)

// PrintEvents prints a daemon's events, and with follow also those to come. empty returns
// a new event to decode into.
func PrintEvents(cmd *cobra.Command, c *control.Client, follow, asJSON bool, empty func() Response) error {
	ctx, resource := cmd.Context(), "/events"
	if follow {
		resource += "?follow=1"
	} else {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, RequestTimeout)
		defer cancel()
	}
	body, err := c.Do(ctx, "GET", resource, nil)
	if err != nil {
		return err
	}
	defer body.Close()
	err = printEvents(cmd.OutOrStdout(), body, asJSON, empty)
	if cmd.Context().Err() != nil {
		return nil // the user has interrupted it
	}
	if follow && err == nil {
		return errors.New("the daemon has stopped")
	}
	return err
}

func printEvents(w io.Writer, body io.Reader, asJSON bool, empty func() Response) error {
	if asJSON {
		_, err := io.Copy(w, body)
		return err
	}
	for dec := json.NewDecoder(body); ; {
		e := empty()
		switch err := dec.Decode(e); {
		case errors.Is(err, io.EOF):
			return nil
		case err != nil:
			return fmt.Errorf("events: %w", err)
		}
		if err := PrintResponse(w, e, false); err != nil {
			return err
		}
	}
}
