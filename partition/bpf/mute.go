package bpf

import "saru/partition/nft"

// MuteAtInput calls nft.MuteAtInput for the table that accompanies the program.
func (f *Filter) MuteAtInput(isAtInput bool) error {
	return nft.MuteAtInput(f.companionTable, isAtInput)
}
