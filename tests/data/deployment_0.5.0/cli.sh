first
old
third
fourth
mine
