package private

// OtherExpiry is the Detail of a restore's result for a key that has the saved value, but has been renewed on one side.
const OtherExpiry = "the key keeps its expiry, which is not that in the backup"
