package syntax

// DeleteProgress is the response to one request of a delete by prefix.
type DeleteProgress struct {
	Deleted int    `json:"deleted"`          // by this request
	Cursor  string `json:"cursor,omitempty"` // for the next request; empty once the delete has succeeded
}
