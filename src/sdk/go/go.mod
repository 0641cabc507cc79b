module xcron

go 1.25.0
