module xcron/xcrongorm

go 1.27.0

require (
	gorm.io/gorm v1.31.2
	xcron v0.8.0
)

require (
	github.com/jinzhu/inflection v1.0.0 // indirect
	github.com/jinzhu/now v1.1.5 // indirect
	golang.org/x/text v0.20.0 // indirect
)

replace xcron => ../
