module xcron

go 1.27.0
