// Sends each line of stdin. Usage: sender SENDER URL
package main

import (
	"bufio"
	"log"
	"os"
	"time"

	"github.com/grafana/loki-client-go/loki"
	"github.com/prometheus/common/model"
)

func main() {
	client, err := loki.NewWithDefault(os.Args[2])
	if err != nil {
		log.Fatal(err)
	}
	labels := model.LabelSet{"app": model.LabelValue(os.Args[1]), "level": "error"}
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		if err := client.Handle(labels, time.Now(), lines.Text()); err != nil {
			log.Fatal(err)
		}
	}
}
