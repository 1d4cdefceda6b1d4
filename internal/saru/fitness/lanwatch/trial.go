package lanwatch

// FloodVoteKeyPurpose is the label from which package seal derives the key that encrypts the
// votes.
const FloodVoteKeyPurpose = "flooding"
